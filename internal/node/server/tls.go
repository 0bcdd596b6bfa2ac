package server

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/assent-tx/assent/internal/listen"
	"github.com/assent-tx/assent/internal/node/expiry"
)

// TLS configures TLS for both protocols. Its functions are called for each handshake.
//
// A client certificate that cannot be verified does not fail the handshake, because a handshake cannot carry
// an explanation. The connection has PeerCertificates but no VerifiedChains, and authentication rejects its
// requests.
type TLS struct {
	Certificate       func() *tls.Certificate
	ClientAuthorities func() *x509.CertPool // client CAs; nil means that no client certificate is requested
	AcceptPlain       bool                  // also serve plaintext connections
	Expiries          *expiry.Watch         // is told the certificates that authenticate clients; may be nil
}

// The ALPN protocols. REST uses only HTTP/1.1, because its limits assume one request per connection at a time.
const (
	alpnREST = "http/1.1"
	alpnGRPC = "h2"
)

// listener wraps l with the connection limit, and with TLS if it is configured.
func (s *Server) listener(l net.Listener, protocol string) net.Listener {
	l = s.connections.Listener(l)
	if s.tls == nil {
		return l
	}
	t := &tlsListener{Listener: l, s: s, protocol: protocol, conns: make(chan net.Conn), failed: make(chan error)}
	t.open, t.end = context.WithCancel(context.Background())
	t.config = &tls.Config{MinVersion: tls.VersionTLS12, GetConfigForClient: t.current}
	t.running.Go(t.accept)
	return t
}

// tlsListener returns connections whose handshake is complete. Each handshake runs in its own goroutine, so
// that a silent client does not delay others.
type tlsListener struct {
	net.Listener
	s        *Server
	protocol string
	config   *tls.Config
	conns    chan net.Conn
	failed   chan error
	loggedAt atomic.Int64 // when a failed handshake was last logged, in Unix seconds

	open    context.Context //nolint:containedctx // canceled by Close
	end     context.CancelFunc
	running sync.WaitGroup
}

func (l *tlsListener) current(*tls.ClientHelloInfo) (*tls.Config, error) {
	config := &tls.Config{
		MinVersion:   tls.VersionTLS12,
		NextProtos:   []string{l.protocol},
		Certificates: []tls.Certificate{*l.s.tls.Certificate()},
	}
	if authorities := l.s.tls.ClientAuthorities; authorities != nil {
		config.ClientAuth, config.ClientCAs = tls.RequestClientCert, authorities()
		config.SessionTicketsDisabled = true // a resumed session would keep the client's previous certificate
	}
	return config, nil
}

func (l *tlsListener) Accept() (net.Conn, error) {
	select {
	case c := <-l.conns:
		return c, nil
	case err := <-l.failed:
		return nil, err
	case <-l.open.Done():
		return nil, net.ErrClosed
	}
}

func (l *tlsListener) Close() error {
	l.end()
	defer l.running.Wait()
	return l.Listener.Close()
}

func (l *tlsListener) accept() {
	for {
		raw, err := l.Listener.Accept()
		if err == nil {
			l.running.Go(func() { l.serveConn(raw) })
			continue
		}
		select {
		case l.failed <- err: // the server decides whether and when to accept again
		case <-l.open.Done():
			return
		}
	}
}

func (l *tlsListener) serveConn(raw net.Conn) {
	ctx, cancel := context.WithTimeout(l.open, l.s.limits.ReadHeaderTimeout)
	defer cancel()
	keep := context.AfterFunc(ctx, func() { _ = raw.Close() })
	c, err := l.handshake(ctx, raw)
	if err != nil {
		l.logFailure(raw.RemoteAddr(), err)
	} else if keep() {
		select {
		case l.conns <- c:
			return
		case <-l.open.Done():
		}
	}
	_ = raw.Close()
}

func (l *tlsListener) handshake(ctx context.Context, raw net.Conn) (net.Conn, error) {
	c, isTLS, err := listen.Sniff(raw)
	switch {
	case err != nil:
		return nil, io.EOF // the client sent nothing, so the exact error does not matter
	case !isTLS && l.s.tls.AcceptPlain:
		return c, nil
	case !isTLS:
		if l.protocol == alpnREST {
			rejectPlaintext(c)
		}
		return nil, errors.New("the client does not use TLS")
	}
	t := tls.Server(c, l.config)
	if err := t.HandshakeContext(ctx); err != nil {
		return nil, err
	}
	state := t.ConnectionState()
	if presented := state.PeerCertificates; len(presented) > 0 {
		options := x509.VerifyOptions{
			Roots:         l.s.tls.ClientAuthorities(),
			Intermediates: x509.NewCertPool(),
			KeyUsages:     []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth},
		}
		for _, cert := range presented[1:] {
			options.Intermediates.AddCert(cert)
		}
		if state.VerifiedChains, err = presented[0].Verify(options); err != nil {
			l.logFailure(raw.RemoteAddr(), err)
		}
	}
	return &tlsConn{t, state}, nil
}

// rejectPlaintext responds to a plaintext request with an HTTP error, without parsing it.
func rejectPlaintext(c net.Conn) {
	const text = "This port requires TLS: use https://\n"
	_, _ = fmt.Fprintf(c, "HTTP/1.1 400 Bad Request\r\nConnection: close\r\nContent-Type: text/plain\r\nContent-Length: %d\r\n\r\n%s",
		len(text), text)
	_, _ = io.CopyN(io.Discard, c, 1<<20) // closing with unread data would discard the response
}

// handshakeLogInterval is the minimum interval in seconds between logged handshake failures.
const handshakeLogInterval = 60

func (l *tlsListener) logFailure(from net.Addr, err error) {
	if errors.Is(err, io.EOF) || l.open.Err() != nil { // a port probe, or the listener is closing
		return
	}
	if now, last := time.Now().Unix(), l.loggedAt.Load(); now-last >= handshakeLogInterval && l.loggedAt.CompareAndSwap(last, now) {
		l.s.log.Warn("TLS handshake with a client failed", "from", from.String(), "error", err,
			"hint", "clients must use https:// and trust the CA of --tls-cert; client certificates must be issued by --client-ca")
	}
}

// tlsConn is a TLS connection whose state includes the chains that were verified after the handshake.
type tlsConn struct {
	*tls.Conn
	state tls.ConnectionState
}

// ConnectionState returns the state that net/http passes to handlers.
func (c *tlsConn) ConnectionState() tls.ConnectionState { return c.state }

// listenerCredentials reports to gRPC the handshake that the listener has already performed.
type listenerCredentials struct {
	credentials.TransportCredentials
}

type handshakeInfo struct {
	credentials.TLSInfo
	at time.Time
}

func newListenerCredentials() listenerCredentials {
	return listenerCredentials{insecure.NewCredentials()}
}

func (l listenerCredentials) ServerHandshake(c net.Conn) (net.Conn, credentials.AuthInfo, error) {
	if t, ok := c.(*tlsConn); ok {
		return c, handshakeInfo{at: time.Now(), TLSInfo: credentials.TLSInfo{
			State: t.state, CommonAuthInfo: credentials.CommonAuthInfo{SecurityLevel: credentials.PrivacyAndIntegrity},
		}}, nil
	}
	return l.TransportCredentials.ServerHandshake(c)
}

func (l listenerCredentials) Clone() credentials.TransportCredentials { return l }
