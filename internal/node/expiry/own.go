package expiry

import (
	"bytes"
	"crypto/tls"
	"crypto/x509"
	"slices"
	"time"

	"github.com/assent-tx/assent/internal/node/auth/pki"
)

// OfOwn returns the most urgent Certificate on the best signing path of a chain that the node presents. If the chain
// leads to one of the roots, the path ends there, before any obsolete cross-certificate. If roots is nil, the system's CAs apply.
func OfOwn(cert *tls.Certificate, roots *x509.CertPool) (best Certificate) {
	now := time.Now()
	for i, path := range ownPaths(cert, roots) {
		if c := MostUrgent(path, now); i == 0 || best.moreUrgent(c, now) {
			best = c
		}
	}
	return best
}

// MostUrgent returns the earliest Certificate that is due, or else the earliest. A fresh, short-lived certificate
// must not hide a long-lived one that expires soon after it.
func MostUrgent(certs []*x509.Certificate, now time.Time) (first Certificate) {
	for i, cert := range certs {
		if c := describe(cert); i == 0 || c.moreUrgent(first, now) {
			first = c
		}
	}
	return first
}

func (c Certificate) moreUrgent(other Certificate, now time.Time) bool {
	if c.Due(now) != other.Due(now) {
		return c.Due(now)
	}
	return c.Expires.Before(other.Expires)
}

func ownPaths(cert *tls.Certificate, roots *x509.CertPool) [][]*x509.Certificate {
	intermediates := pki.Intermediates(cert)
	if len(intermediates) > 0 {
		if chains, err := pki.Verify(cert, roots, x509.ExtKeyUsageAny); err == nil {
			for i, chain := range chains {
				chains[i] = withoutRoot(chain)
			}
			return chains
		}
	}
	return signingPaths(cert.Leaf, intermediates)
}

// signingPaths follows the signatures from cert as far as the candidates lead, whether or not they have expired.
func signingPaths(cert *x509.Certificate, candidates []*x509.Certificate) (paths [][]*x509.Certificate) {
	// A path passes each key once. That ends it at a root, and at CAs that have signed each other.
	candidates = slices.DeleteFunc(slices.Clone(candidates), func(c *x509.Certificate) bool {
		return bytes.Equal(c.RawSubjectPublicKeyInfo, cert.RawSubjectPublicKeyInfo)
	})
	for _, issuer := range candidates {
		if bytes.Equal(cert.RawIssuer, issuer.RawSubject) && cert.CheckSignatureFrom(issuer) == nil {
			for _, rest := range signingPaths(issuer, candidates) {
				paths = append(paths, slices.Insert(rest, 0, cert))
			}
		}
	}
	if len(paths) == 0 {
		return [][]*x509.Certificate{{cert}}
	}
	return paths
}
