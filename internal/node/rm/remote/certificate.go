package remote

import (
	"context"
	"crypto/tls"
	"net/url"
	"time"

	"github.com/assent-tx/assent/internal/node/expiry"
	"github.com/assent-tx/assent/internal/protocol/wire"
)

// certificateOf returns the certificate that the service presented on a connection.
func certificateOf(l *link, u *url.URL) expiry.Certificate {
	secure, ok := l.Conn.(*tls.Conn)
	if !ok || !usesTLS(u) { // otherwise it may be a proxy's
		return expiry.Certificate{}
	}
	return expiry.Of(secure.ConnectionState().VerifiedChains)
}

// target is an address of a service.
type target struct{ service, host string }

// watchCertificate reports the certificate of a connection that has carried a request. An open connection keeps its
// certificate through a renewal. So if that one is about to expire, a new handshake finds out which is current.
func (t *Transport) watchCertificate(c *conn, req *outgoing) {
	watch := t.pool.cfg.Expiries
	if watch == nil || c.certificate.Expires.IsZero() {
		return
	}
	now, u, old := time.Now(), req.url, c.certificate
	holder := expiry.Holder{Use: wire.ServiceCertificate, Name: req.service}
	if !old.Due(now) {
		watch.Record(now, holder, u.Host, old)
		return
	}
	if !t.mayRecheck(now, target{req.service, u.Host}) {
		return
	}
	t.start(func() {
		ctx, cancel := context.WithTimeout(t.ctx, 2*t.pool.cfg.DialTimeout)
		defer cancel()
		current := old // if it has expired, the handshake fails
		if fresh, err := t.pool.dial(ctx, u); err == nil {
			current = fresh.certificate
			t.pool.drop(fresh)
		}
		watch.Record(time.Now(), holder, u.Host, current)
	})
}

// mayRecheck returns true once for each target and period.
func (t *Transport) mayRecheck(now time.Time, to target) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	if now.Sub(t.recheckedSince) >= expiry.Recheck {
		t.rechecked, t.recheckedSince = map[target]bool{}, now
	}
	if t.rechecked[to] || len(t.rechecked) >= maxHosts {
		return false
	}
	t.rechecked[to] = true
	return true
}
