package pki

import (
	"crypto/tls"
	"crypto/x509"
)

// Intermediates returns the certificates that follow the leaf in its file.
func Intermediates(cert *tls.Certificate) (all []*x509.Certificate) {
	for _, der := range cert.Certificate[1:] {
		if intermediate, err := x509.ParseCertificate(der); err == nil {
			all = append(all, intermediate)
		}
	}
	return all
}

// Verify returns the chains that the other end of a connection builds for cert. If roots is nil, the system's CAs apply.
func Verify(cert *tls.Certificate, roots *x509.CertPool, usage x509.ExtKeyUsage) ([][]*x509.Certificate, error) {
	options := x509.VerifyOptions{Roots: roots, Intermediates: x509.NewCertPool(), KeyUsages: []x509.ExtKeyUsage{usage}}
	for _, intermediate := range Intermediates(cert) {
		options.Intermediates.AddCert(intermediate)
	}
	return cert.Leaf.Verify(options)
}
