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

// What is wrong with a certificate stays so until somebody renews it, and no node can say so by other
// means than its log: who it is about is not spoken to. Connections are tried many times a second.

const (
	sayAgain = time.Minute // the same of the same
	maxSaid  = 256         // of those that are remembered; then all are said again
)

// complain logs why a connection with TLS was not made, if a certificate is to blame. who is the
// other end.
func (p *Port) complain(who string, err error) {
	var bad *tls.CertificateVerificationError
	var told *net.OpError
	var text, hint string
	switch {
	case errors.Is(err, errPlain):
		text, hint = "a connection at the port between nodes is refused", "if it is a node, give it --peer-cert; until all nodes have one, start this one with --accept-plain"
	case errors.As(err, &bad):
		text, hint = "the certificate of another node is refused", "renew it there: it is read at the next connection"
		if reason := validity(bad.UnverifiedCertificates, time.Now()); reason != "" {
			err = errors.New(reason)
		}
	case errors.As(err, &told) && told.Op == "remote error" && strings.Contains(told.Err.Error(), "certificate"): // the alerts have no type
		text, hint = "another node refuses the certificate of this one", "see its log; a renewed certificate is read at the next connection"
		if own := p.ownCertificate(); own != nil {
			if reason := validity([]*x509.Certificate{own}, time.Now()); reason != "" {
				err = errors.New(reason)
			}
		}
	default:
		return
	}
	if p.saidLately(text+who+err.Error(), time.Now()) {
		return
	}
	p.cfg.Logger.Warn(text, "node", who, "error", err, "hint", hint)
}

// validity says whose certificate is out of its time, and since when; empty: nobody's.
func validity(chain []*x509.Certificate, now time.Time) string {
	for _, c := range chain {
		whose := strings.Join(c.DNSNames, ", ")
		for _, ip := range c.IPAddresses {
			whose = strings.TrimPrefix(whose+", "+ip.String(), ", ")
		}
		whose = fmt.Sprintf("the certificate for %s", cmp.Or(whose, c.Subject.String()))
		switch {
		case now.After(c.NotAfter):
			return fmt.Sprintf("%s has expired at %s", whose, c.NotAfter.UTC().Format(time.RFC3339))
		case now.Before(c.NotBefore):
			return fmt.Sprintf("%s is not valid before %s", whose, c.NotBefore.UTC().Format(time.RFC3339))
		}
	}
	return ""
}

// ownCertificate is nil if it cannot be read.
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

// saidLately remembers what is said now.
func (p *Port) saidLately(what string, now time.Time) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	if at, ok := p.said[what]; ok && now.Sub(at) < sayAgain {
		return true
	}
	if len(p.said) >= maxSaid {
		clear(p.said)
	}
	p.said[what] = now
	return false
}

// hostOf is who is at the other end of an accepted connection that has not said so.
func hostOf(a net.Addr) string {
	host, _, err := net.SplitHostPort(a.String())
	if err != nil {
		return a.String()
	}
	return host
}
