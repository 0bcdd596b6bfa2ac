package discovery

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/assent-tx/assent/internal/text/input"
)

// dialTimeout bounds one connection attempt.
const dialTimeout = time.Second

// transport switches to new connections when a certificate or CA is renewed. Otherwise a busy connection
// could outlive the certificate that it was established with.
type transport struct {
	tls  *input.Renewed[*tls.Config]
	dial func(ctx context.Context, network, to string) (net.Conn, error)

	mu      sync.Mutex
	madeFor *tls.Config
	current *http.Transport
	former  *http.Transport // may still have requests in flight; connections of older transports time out
}

// transport returns a transport that dials address in place of host, or a general one if host is empty.
// TLS and the Host header use the URL's host, whichever address is dialed.
func (n *Nodes) transport(host, address string) *transport {
	dialer := &net.Dialer{Timeout: dialTimeout, KeepAlive: 15 * time.Second}
	return &transport{tls: n.login.tls, dial: func(ctx context.Context, network, to string) (net.Conn, error) {
		if to == host { // otherwise it is a proxy
			return dialer.DialContext(ctx, network, address)
		}
		return n.hosts.Dial(ctx, dialer, network, to)
	}}
}

// RoundTrip implements http.RoundTripper.
func (t *transport) RoundTrip(r *http.Request) (*http.Response, error) {
	resp, err := t.latest().RoundTrip(r)
	if errors.As(err, new(x509.UnknownAuthorityError)) {
		err = fmt.Errorf("%w (specify the cluster's CA with --ca or %s)", err, EnvAuthorities)
	}
	return resp, err
}

func (t *transport) latest() *http.Transport {
	t.mu.Lock()
	defer t.mu.Unlock()
	if now := t.tls.Get(); t.current == nil || now != t.madeFor {
		if t.former != nil {
			t.former.CloseIdleConnections()
		}
		t.madeFor, t.former, t.current = now, t.current, &http.Transport{
			Proxy: http.ProxyFromEnvironment, TLSClientConfig: now.Clone(), DialContext: t.dial,
			ForceAttemptHTTP2: true, MaxIdleConnsPerHost: 256, IdleConnTimeout: 90 * time.Second, TLSHandshakeTimeout: 5 * time.Second,
		}
	}
	return t.current
}

// CloseIdleConnections is called by http.Client.CloseIdleConnections.
func (t *transport) CloseIdleConnections() {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, one := range []*http.Transport{t.former, t.current} {
		if one != nil {
			one.CloseIdleConnections()
		}
	}
}

// noRedirects stops at a redirect, because a coordinator never sends one.
func noRedirects(*http.Request, []*http.Request) error { return http.ErrUseLastResponse }

// exposed reports whether requests to a URL cross a network unencrypted.
func exposed(u *url.URL) bool {
	return u.Scheme == "http" && !strings.EqualFold(u.Hostname(), "localhost") && !net.ParseIP(u.Hostname()).IsLoopback()
}

// usableURLLocked returns the URL to use for one that a node advertises, or nil if there is none. A discovered
// URL is never less secure than the configured ones. A node that is upgrading to TLS accepts both TLS and
// plain requests on its port, whichever it advertises. Plain requests are for clients that do not have
// its CA yet.
func (n *Nodes) usableURLLocked(advertised *url.URL, upgrading bool) *url.URL {
	plain := *advertised
	plain.Scheme = "http"
	allowed := slices.ContainsFunc(n.seeds, func(e *endpoint) bool { return strings.HasPrefix(e.base, "http:") }) &&
		!(n.cfg.Credentials.hasToken() && exposed(&plain))
	switch {
	case advertised.Scheme == "http" && !allowed && upgrading:
		secured := *advertised
		secured.Scheme, secured.Host = "https", hostPort(advertised)
		return &secured
	case advertised.Scheme == "http" && !allowed:
		return nil
	case upgrading && allowed && n.cfg.Credentials.CAFile == "" && n.cfg.Credentials.CertFile == "" && n.cfg.TLS == nil:
		plain.Host = hostPort(advertised)
		return &plain
	}
	return advertised
}
