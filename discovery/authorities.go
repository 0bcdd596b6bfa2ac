package discovery

import (
	"crypto/x509"
	"fmt"

	"github.com/assent-tx/assent/internal/text/input"
)

// maxAuthoritiesBytes is several times the size of a system's CA bundle.
const maxAuthoritiesBytes = 4 << 20

// Authorities returns the system's CAs plus those in a PEM file, to verify certificates from a private CA.
func Authorities(file string) (*x509.CertPool, error) {
	text, err := input.ReadFile(file, maxAuthoritiesBytes)
	if err != nil {
		return nil, err
	}
	pool, err := x509.SystemCertPool()
	if err != nil {
		pool = x509.NewCertPool() // the system has no CAs
	}
	if err := input.AddAuthorities(pool, text); err != nil {
		return nil, fmt.Errorf("%s: %w", file, err)
	}
	return pool, nil
}
