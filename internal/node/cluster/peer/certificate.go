package peer

import (
	"cmp"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"strings"
	"time"
)

// A certificate problem persists until an operator renews the certificate. A node can report it only in
// its log, because it cannot talk to the affected peer. Connections are retried many times a second, so
// the warnings are rate-limited.

const (
	warnInterval = time.Minute // minimum interval between identical warnings
	maxWarnings  = 256         // the size at which Port.warnedAt is cleared
)

// warnTLS logs why a TLS connection failed, if the cause is a missing or bad certificate. remote names the
// other end.
func (p *Port) warnTLS(remote string, err error) {
	var bad *tls.CertificateVerificationError
	var alert *net.OpError
	var text, hint string
	switch {
	case errors.Is(err, errPlain):
		text, hint = "rejected a connection on the peer port",
			"if it is a node, start it with --peer-cert; until all nodes have a certificate, start this one with --accept-plain"
	case errors.As(err, &bad):
		text, hint = "rejected another node's certificate", "renew it on that node: it is reloaded on the next connection"
		if reason := validity(bad.UnverifiedCertificates, time.Now()); reason != "" {
			err = errors.New(reason)
		}
		// TLS alerts have no exported type
	case errors.As(err, &alert) && alert.Op == "remote error" && strings.Contains(alert.Err.Error(), "certificate"):
		text, hint = "another node rejected this node's certificate",
			"see that node's log; a renewed certificate is reloaded on the next connection"
		if own := p.ownCertificate(); own != nil {
			if reason := validity([]*x509.Certificate{own}, time.Now()); reason != "" {
				err = errors.New(reason)
			}
		}
	default:
		return
	}
	if p.warnedRecently(text+remote+err.Error(), time.Now()) {
		return
	}
	p.cfg.Logger.Warn(text, "node", remote, "error", err, "hint", hint)
}

// validity describes the first certificate in chain that has expired or is not valid yet. It returns "" if
// there is none.
func validity(chain []*x509.Certificate, now time.Time) string {
	for _, c := range chain {
		subject := strings.Join(c.DNSNames, ", ")
		for _, ip := range c.IPAddresses {
			subject = strings.TrimPrefix(subject+", "+ip.String(), ", ")
		}
		subject = fmt.Sprintf("the certificate for %s", cmp.Or(subject, c.Subject.String()))
		switch {
		case now.After(c.NotAfter):
			return fmt.Sprintf("%s expired at %s", subject, c.NotAfter.UTC().Format(time.RFC3339))
		case now.Before(c.NotBefore):
			return fmt.Sprintf("%s is not valid before %s", subject, c.NotBefore.UTC().Format(time.RFC3339))
		}
	}
	return ""
}

// ownCertificate returns this node's certificate, or nil if it cannot be read.
func (p *Port) ownCertificate() *x509.Certificate {
	var own tls.Certificate
	switch c := p.cfg.TLS; {
	case c.GetClientCertificate != nil:
		read, err := c.GetClientCertificate(&tls.CertificateRequestInfo{})
		if err != nil {
			return nil
		}
		own = *read
	case len(c.Certificates) > 0:
		own = c.Certificates[0]
	}
	if len(own.Certificate) == 0 {
		return nil
	}
	leaf, err := x509.ParseCertificate(own.Certificate[0])
	if err != nil {
		return nil
	}
	return leaf
}

// warnedRecently reports whether the same warning was logged within warnInterval. If not, it records the warning
// as logged now.
func (p *Port) warnedRecently(what string, now time.Time) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	if at, ok := p.warnedAt[what]; ok && now.Sub(at) < warnInterval {
		return true
	}
	if len(p.warnedAt) >= maxWarnings {
		clear(p.warnedAt)
	}
	p.warnedAt[what] = now
	return false
}

// hostOf returns the host part of an address. Until an accepted connection has sent its hello, the host is all that
// identifies the remote node.
func hostOf(a net.Addr) string {
	host, _, err := net.SplitHostPort(a.String())
	if err != nil {
		return a.String()
	}
	return host
}
