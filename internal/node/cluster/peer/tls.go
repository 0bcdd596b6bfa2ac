package peer

import (
	"context"
	"crypto/tls"
	"errors"
	"io"
	"net"
	"syscall"
	"time"

	"github.com/assent-tx/assent/internal/listen"
)

// errPlain means that a node without TLS dialed a node that requires it.
var errPlain = errors.New("the peer does not use TLS")

// tlsConfig returns the TLS configuration for one connection.
func (p *Port) tlsConfig() *tls.Config {
	config := p.cfg.TLS.Clone()
	if p.cfg.Authorities != nil {
		pool := p.cfg.Authorities()
		config.RootCAs, config.ClientCAs = pool, pool
	}
	return config
}

// acceptTLS wraps an accepted connection in TLS if the port has TLS and the peer starts a TLS handshake.
func (p *Port) acceptTLS(raw net.Conn) (net.Conn, error) {
	if p.cfg.TLS == nil {
		return raw, nil
	}
	defer context.AfterFunc(p.ctx, func() { _ = raw.Close() })() // raw is not in p.conns yet, so Port.Close would miss it
	if err := raw.SetDeadline(time.Now().Add(handshakeTimeout)); err != nil {
		return nil, err
	}
	c, isTLS, err := listen.Sniff(raw)
	switch {
	case err != nil:
		return nil, err
	case isTLS:
		return tls.Server(c, p.tlsConfig()), nil
	case !p.cfg.AcceptPlain:
		return nil, errPlain
	}
	return c, nil
}

// hungUp reports whether the peer closed the connection, which is how a node without TLS reacts to a TLS handshake.
// Only this error may cause a fallback to plain TCP. A bad certificate or a TLS alert must not, because both show that
// the peer uses TLS.
func hungUp(err error) bool { return errors.Is(err, io.EOF) || errors.Is(err, syscall.ECONNRESET) }
