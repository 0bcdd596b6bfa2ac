package remote

import (
	"bufio"
	"context"
	"encoding/base64"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/netip"
	"net/url"
	"regexp"
	"strings"
	"time"

	"github.com/assent-tx/assent/internal/node/rm"
)

// An https or gRPC request goes through a proxy in a CONNECT tunnel, so every response is the service's.
// A plain HTTP request is forwarded, and the proxy may respond in the service's place.

// proxyFor returns the proxy for a destination, or nil for a direct connection.
func (p *pool) proxyFor(u *url.URL) (*url.URL, error) {
	if p.cfg.Proxy == nil {
		return nil, nil
	}
	proxy, err := p.cfg.Proxy(asHTTP(u))
	switch {
	case err != nil: // its text may quote the proxy's URL, password included
		return nil, errors.New("the proxy setting is invalid: check --participant-proxy, HTTP_PROXY and HTTPS_PROXY")
	case proxy != nil && proxy.Scheme != "http" && proxy.Scheme != "https":
		return nil, fmt.Errorf("a proxy with the scheme %q is not supported: give --participant-proxy an http or https URL", proxy.Scheme)
	}
	return proxy, nil
}

// numericHost matches the last label of what some resolvers read as an IPv4 address although
// netip does not, such as 2130706433, 0x7f000001 or 127.1.
var numericHost = regexp.MustCompile(`(?i)(^|\.)([0-9]+|0x[0-9a-f]*)\.?$`)

// checkDestination applies the network restrictions to a host that a proxy will connect to. The
// proxy may pick any address of a name, so all of them must pass.
//
// Behind a proxy, outside names often do not resolve. Such a name passes only if there is no list
// of allowed networks.
func (p *pool) checkDestination(ctx context.Context, host string) error {
	addresses := []string{host}
	if _, err := netip.ParseAddr(host); err != nil {
		if numericHost.MatchString(host) {
			return fmt.Errorf("%s is neither a host name nor an IP address in standard notation", host)
		}
		restricted := len(p.cfg.AllowedNetworks) > 0
		if deadline, ok := ctx.Deadline(); ok && !restricted { // leave time for the request
			var cancel context.CancelFunc
			ctx, cancel = context.WithTimeout(ctx, min(p.cfg.DialTimeout, time.Until(deadline))/2)
			defer cancel()
		}
		if addresses, err = p.names.Addresses(ctx, host); err != nil && restricted {
			return fmt.Errorf("--allow-network needs the destination's address, also with a proxy: %w", err)
		}
	}
	for _, address := range addresses {
		if err := checkAddress(net.JoinHostPort(address, "0"), p.cfg.AllowedNetworks); err != nil {
			return err
		}
	}
	return nil
}

// connectVia returns a connection that carries requests for u through a proxy. host is u's host in ASCII.
func (p *pool) connectVia(ctx context.Context, proxy, u *url.URL, host string) (*link, error) {
	if err := p.checkDestination(ctx, host); err != nil {
		return nil, err
	}
	name, err := asciiHost(proxy.Hostname())
	if err != nil {
		return nil, fmt.Errorf("proxy %s: %w", proxy.Host, err)
	}
	dialer := p.dialer
	dialer.Control = nil // the operator chose the proxy; the restrictions are for registered URLs
	l, err := p.connect(ctx, &dialer, proxy, name)
	if err != nil {
		return nil, fmt.Errorf("proxy %s: %w", proxy.Host, err)
	}
	if u.Scheme == "http" {
		l.forwarder = proxy
		return l, nil
	}
	if err := openTunnel(ctx, l, proxy, net.JoinHostPort(host, portOf(u))); err != nil {
		_ = l.raw.Close()
		return nil, fmt.Errorf("proxy %s: %w", proxy.Host, err)
	}
	if !usesTLS(u) {
		return l, nil
	}
	if err := p.handshake(ctx, l, u, host); err != nil {
		return nil, err
	}
	return l, nil
}

// openTunnel sends CONNECT and reads the response.
func openTunnel(ctx context.Context, l *link, proxy *url.URL, target string) (err error) {
	stop := context.AfterFunc(ctx, func() { _ = l.raw.Close() })
	defer func() {
		if !stop() {
			err = fmt.Errorf("no response to CONNECT %s: %w", target, ctx.Err())
		}
	}()
	req := &http.Request{
		Method: http.MethodConnect,
		URL:    &url.URL{Opaque: target},
		Host:   target,
		Header: http.Header{"User-Agent": {userAgent}},
	}
	if credentials := proxyAuthorization(proxy); credentials != "" {
		req.Header.Set("Proxy-Authorization", credentials)
	}
	if err := req.Write(l); err != nil {
		return fmt.Errorf("CONNECT %s: %w", target, err)
	}
	// A gRPC server may speak first, so the reader must not read ahead into the tunnel.
	header := bufio.NewReader(io.LimitReader(byteByByte{l}, maxHeaderBytes))
	resp, err := http.ReadResponse(header, req) //nolint:bodyclose // what follows is the tunnel
	switch {
	case err != nil:
		return fmt.Errorf("CONNECT %s: %w", target, err)
	case !successful(resp.StatusCode):
		return fmt.Errorf("status %d to CONNECT %s%s", resp.StatusCode, target, proxyHint(resp.StatusCode))
	}
	return nil
}

type byteByByte struct{ io.Reader }

// Read implements io.Reader.
func (r byteByByte) Read(p []byte) (int, error) { return r.Reader.Read(p[:min(len(p), 1)]) }

// proxyAuthorization returns the value of Proxy-Authorization, or "" if the URL has no credentials.
func proxyAuthorization(proxy *url.URL) string {
	if proxy.User == nil {
		return ""
	}
	password, _ := proxy.User.Password()
	return "Basic " + base64.StdEncoding.EncodeToString([]byte(proxy.User.Username()+":"+password))
}

func proxyHint(status int) string {
	switch status {
	case http.StatusProxyAuthRequired, http.StatusUnauthorized:
		return ": check the user and password of the proxy's URL (--participant-proxy)"
	case http.StatusForbidden:
		return ": allow the destination at the proxy, or list it in NO_PROXY"
	}
	return ""
}

// fromProxy reports whether a forwarding proxy, rather than the service, evidently produced an
// error response. Such a status is never a refusal or a success, whatever the action lists.
func fromProxy(resp *response, body []byte) bool {
	if resp.conn == nil || resp.conn.forwarder == nil || resp.status < 400 {
		return false
	}
	server := strings.ToLower(resp.header.Get("Server"))
	if resp.header.Get("X-Squid-Error") != "" || strings.HasPrefix(server, "tinyproxy") ||
		strings.Contains(strings.Join(resp.header.Values("Proxy-Status"), ","), "error=") { // RFC 9209
		return true
	}
	switch resp.status {
	case http.StatusProxyAuthRequired:
		return true
	case http.StatusForbidden, http.StatusBadGateway, http.StatusServiceUnavailable, http.StatusGatewayTimeout:
		return isPage(resp.contentType, body)
	}
	return false
}

// proxyFailure is the result of a response for which fromProxy holds. It omits the body, since
// proxies quote the request's headers in their error pages.
func proxyFailure(resp *response) rm.Result {
	why := fmt.Sprintf("proxy %s: status %d%s", resp.conn.forwarder.Host, resp.status, proxyHint(resp.status))
	// Only 407 proves that nothing was forwarded: a proxy may also reject the response.
	return rm.Result{Reason: rm.Printable(why, rm.MaxReasonBytes), Undelivered: resp.status == http.StatusProxyAuthRequired && !resp.resent}
}
