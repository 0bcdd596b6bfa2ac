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

// errPlain: a node without TLS has dialled one that insists on it.
var errPlain = errors.New("it speaks no TLS")

// tlsConfig is that of one connection.
func (p *Port) tlsConfig() *tls.Config {
	config := p.cfg.TLS.Clone()
	if p.cfg.Authorities != nil {
		pool := p.cfg.Authorities()
		config.RootCAs, config.ClientCAs = pool, pool
	}
	return config
}

// answerTLS puts TLS over an accepted connection, if the port has any and the other node begins it.
func (p *Port) answerTLS(raw net.Conn) (net.Conn, error) {
	if p.cfg.TLS == nil {
		return raw, nil
	}
	defer context.AfterFunc(p.ctx, func() { _ = raw.Close() })() // Close does not know of it yet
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

// hungUp is how a node without TLS answers a handshake. One that has TLS sends a certificate or an
// alert, and what is wrong with those is no reason to do without.
func hungUp(err error) bool { return errors.Is(err, io.EOF) || errors.Is(err, syscall.ECONNRESET) }
