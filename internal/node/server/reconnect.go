package server

import (
	"context"
	"net"
	"net/http"
	"time"

	"github.com/assent-tx/assent/internal/node/expiry"
	"github.com/assent-tx/assent/internal/protocol/wire"
)

// A client presents its certificate only in the handshake, so the server learns of a renewal only on a new connection.
// The server therefore makes clients reconnect before their certificates expire, without failing a request: with
// "Connection: close" in REST, and with GOAWAY in gRPC.

// reconnectInterval is the maximum age of a connection whose certificate may have been renewed. It exceeds the default
// IdleTimeout, so a REST connection that stays open has a request within its certificate's last interval.
const reconnectInterval = 5 * time.Minute

func (s *Server) acceptsCertificates() bool {
	return s.tls != nil && s.tls.ClientAuthorities != nil && s.logins.Identities != nil
}

// maxGRPCConnectionAge returns 0 for no limit. The limit applies to all connections, because gRPC cannot drain a single
// one. Calls in flight are not interrupted.
func (s *Server) maxGRPCConnectionAge() time.Duration {
	if s.acceptsCertificates() {
		return s.reconnectInterval
	}
	return 0
}

type connectedAtKey struct{}

func withConnectedAt(ctx context.Context, _ net.Conn) context.Context {
	return context.WithValue(ctx, connectedAtKey{}, time.Now())
}

func senderOf(r *http.Request) sender {
	connectedAt, _ := r.Context().Value(connectedAtKey{}).(time.Time)
	return sender{header: r.Header.Values, tls: r.TLS, address: r.RemoteAddr, connectedAt: connectedAt}
}

// withReconnects closes a REST connection after the response if the client should present its certificate again.
func (s *Server) withReconnects(next http.Handler) http.Handler {
	if !s.acceptsCertificates() {
		return next
	}
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if senderOf(r).shouldReconnect(time.Now(), s.reconnectInterval) {
			w.Header().Set("Connection", "close")
		}
		next.ServeHTTP(w, r)
	})
}

func (v sender) usesCertificate() bool {
	return v.tls != nil && len(v.tls.PeerCertificates) > 0 && len(v.header("Authorization")) == 0
}

// outlivedCertificate reports whether the sender's certificate was valid in the handshake, and has expired since.
func (v sender) outlivedCertificate(now time.Time) bool {
	return v.usesCertificate() && len(v.tls.VerifiedChains) > 0 && now.After(v.tls.PeerCertificates[0].NotAfter)
}

func (v sender) shouldReconnect(now time.Time, interval time.Duration) bool {
	if !v.usesCertificate() {
		return false
	}
	if len(v.tls.VerifiedChains) == 0 {
		return true // only another handshake can end the rejections
	}
	c := expiry.Of(v.tls.VerifiedChains)
	return c.Due(now) && (now.Sub(v.connectedAt) >= interval || c.Expires.Sub(now) < interval)
}

// recordExpiry reports the certificate of an authenticated client. A certificate that has become due only since the
// handshake is left out, because the client may have renewed it in time.
func (s *Server) recordExpiry(now time.Time, identity string, v sender) {
	if c := expiry.Of(v.tls.VerifiedChains); c.Due(now) == c.Due(v.connectedAt) {
		s.tls.Expiries.Record(now, expiry.Holder{Use: wire.ClientCertificate, Name: identity}, "", c)
	}
}
