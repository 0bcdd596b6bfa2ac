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
)

// TLS of both APIs. Its functions are asked at each handshake.
//
// A client's certificate that cannot be verified does not end the handshake, where no reason can be
// given. Its requests have PeerCertificates without VerifiedChains, and the login refuses them.
type TLS struct {
	Certificate       func() *tls.Certificate
	ClientAuthorities func() *x509.CertPool // nil: clients are not asked for a certificate
	AcceptPlain       bool                  // connections without TLS are served, too
}

// What is spoken over TLS. REST stays with HTTP/1.1, whose connections its limits are made for.
const (
	alpnREST = "http/1.1"
	alpnGRPC = "h2"
)

// listener accepts within the limit of connections, with TLS if the server has any.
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

// tlsListener hands out connections whose handshake is done. Each has a goroutine until then, so
// that a silent client delays nobody.
type tlsListener struct {
	net.Listener
	s        *Server
	protocol string
	config   *tls.Config
	conns    chan net.Conn
	failed   chan error
	said     atomic.Int64 // when a failed handshake was logged last: Unix time in seconds

	open    context.Context //nolint:containedctx // until Close
	end     context.CancelFunc
	running sync.WaitGroup
}

func (l *tlsListener) current(*tls.ClientHelloInfo) (*tls.Config, error) {
	config := &tls.Config{MinVersion: tls.VersionTLS12, NextProtos: []string{l.protocol}, Certificates: []tls.Certificate{*l.s.tls.Certificate()}}
	if authorities := l.s.tls.ClientAuthorities; authorities != nil {
		config.ClientAuth, config.ClientCAs = tls.RequestClientCert, authorities()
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
			l.running.Go(func() { l.welcome(raw) })
			continue
		}
		select {
		case l.failed <- err: // the server decides whether to go on, and how soon
		case <-l.open.Done():
			return
		}
	}
}

func (l *tlsListener) welcome(raw net.Conn) {
	ctx, cancel := context.WithTimeout(l.open, l.s.limits.ReadHeaderTimeout)
	defer cancel()
	keep := context.AfterFunc(ctx, func() { _ = raw.Close() })
	c, err := l.handshake(ctx, raw)
	if err != nil {
		l.complain(raw.RemoteAddr(), err)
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
		return nil, io.EOF // however it left, it has said nothing
	case !isTLS && l.s.tls.AcceptPlain:
		return c, nil
	case !isTLS:
		if l.protocol == alpnREST {
			refusePlain(c)
		}
		return nil, errors.New("the client speaks no TLS")
	}
	t := tls.Server(c, l.config)
	if err := t.HandshakeContext(ctx); err != nil {
		return nil, err
	}
	state := t.ConnectionState()
	if shown := state.PeerCertificates; len(shown) > 0 {
		options := x509.VerifyOptions{Roots: l.s.tls.ClientAuthorities(), Intermediates: x509.NewCertPool(), KeyUsages: []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth}}
		for _, cert := range shown[1:] {
			options.Intermediates.AddCert(cert)
		}
		if state.VerifiedChains, err = shown[0].Verify(options); err != nil {
			l.complain(raw.RemoteAddr(), err)
		}
	}
	return &tlsConn{t, state}, nil
}

// refusePlain answers a request without looking at it.
func refusePlain(c net.Conn) {
	const text = "This port speaks TLS: call it with https://\n"
	_, _ = fmt.Fprintf(c, "HTTP/1.1 400 Bad Request\r\nConnection: close\r\nContent-Type: text/plain\r\nContent-Length: %d\r\n\r\n%s", len(text), text)
	_, _ = io.CopyN(io.Discard, c, 1<<20) // closing it with unread bytes would discard the answer
}

// sayHandshakeAgain is the pause in seconds between two failed handshakes in the log.
const sayHandshakeAgain = 60

func (l *tlsListener) complain(from net.Addr, err error) {
	if errors.Is(err, io.EOF) || l.open.Err() != nil { // a probe of the port
		return
	}
	if now, last := time.Now().Unix(), l.said.Load(); now-last >= sayHandshakeAgain && l.said.CompareAndSwap(last, now) {
		l.s.log.Warn("TLS with a client failed", "from", from.String(), "error", err,
			"hint", "clients need https:// and the authority of --tls-cert; a certificate of their own must be from --client-ca")
	}
}

// tlsConn has the chains that were verified after its handshake.
type tlsConn struct {
	*tls.Conn
	state tls.ConnectionState
}

// ConnectionState is what net/http gives to handlers.
func (c *tlsConn) ConnectionState() tls.ConnectionState { return c.state }

// listenerCredentials tell gRPC of the handshake that the listener has made.
type listenerCredentials struct {
	credentials.TransportCredentials
}

func newListenerCredentials() listenerCredentials {
	return listenerCredentials{insecure.NewCredentials()}
}

func (l listenerCredentials) ServerHandshake(c net.Conn) (net.Conn, credentials.AuthInfo, error) {
	if t, ok := c.(*tlsConn); ok {
		return c, credentials.TLSInfo{State: t.state, CommonAuthInfo: credentials.CommonAuthInfo{SecurityLevel: credentials.PrivacyAndIntegrity}}, nil
	}
	return l.TransportCredentials.ServerHandshake(c)
}

func (l listenerCredentials) Clone() credentials.TransportCredentials { return l }
