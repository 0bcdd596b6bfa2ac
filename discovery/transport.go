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

	"github.com/assent-tx/assent/internal/typed"
)

// dialTimeout is what an address where nobody is costs, once.
const dialTimeout = time.Second

// transport makes new connections when a certificate or an authority is renewed: a busy connection
// would outlive the certificate that it was made with.
type transport struct {
	tls  *typed.Renewed[*tls.Config]
	dial func(ctx context.Context, network, to string) (net.Conn, error)

	mu      sync.Mutex
	madeFor *tls.Config
	current *http.Transport
	former  *http.Transport // requests may be under way there; connections of older ones time out
}

// transport is for all nodes, or (with a host) for the one at an address: the host of its URL is what
// TLS and the Host header name, wherever it is dialled.
func (n *Nodes) transport(host, address string) *transport {
	dialer := &net.Dialer{Timeout: dialTimeout, KeepAlive: 15 * time.Second}
	return &transport{tls: n.login.tls, dial: func(ctx context.Context, network, to string) (net.Conn, error) {
		if to == host { // else it is a proxy
			return dialer.DialContext(ctx, network, address)
		}
		return n.hosts.Dial(ctx, dialer, network, to)
	}}
}

// RoundTrip implements http.RoundTripper.
func (t *transport) RoundTrip(r *http.Request) (*http.Response, error) {
	resp, err := t.latest().RoundTrip(r)
	if errors.As(err, new(x509.UnknownAuthorityError)) {
		err = fmt.Errorf("%w (name the cluster's authority with --ca or %s)", err, EnvAuthorities)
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

// CloseIdleConnections is what http.Client looks for.
func (t *transport) CloseIdleConnections() {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, one := range []*http.Transport{t.former, t.current} {
		if one != nil {
			one.CloseIdleConnections()
		}
	}
}

// noRedirects: whoever redirects is not a coordinator.
func noRedirects(*http.Request, []*http.Request) error { return http.ErrUseLastResponse }

// exposed reports whether what is sent to a URL can be read on a network.
func exposed(u *url.URL) bool {
	return u.Scheme == "http" && !strings.EqualFold(u.Hostname(), "localhost") && !net.ParseIP(u.Hostname()).IsLoopback()
}

// reachLocked is the URL to use for one that a node advertises, or nil: what is learned never
// protects less than what is configured. A node that is upgrading takes both TLS and plain requests at
// its port, whichever it advertises: the latter from those who know nothing of its authority yet.
func (n *Nodes) reachLocked(advertised *url.URL, upgrading bool) *url.URL {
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
