package pki

import (
	"bytes"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"os"
	"slices"
	"strings"

	"github.com/assent-tx/assent/internal/typed"
)

const maxFileBytes = 16 << 20

// Bundle are the certificates of a file.
type Bundle struct {
	Certificates []*x509.Certificate // at least one
	Pool         *x509.CertPool
}

// ReadBundle refuses a file in which any certificate is broken.
func ReadBundle(file string) (*Bundle, error) {
	text, err := typed.ReadFile(file, maxFileBytes)
	if err != nil {
		return nil, err
	}
	b := &Bundle{Pool: x509.NewCertPool()}
	if err := typed.AddAuthorities(b.Pool, text); err != nil {
		return nil, fmt.Errorf("%s: %w", file, err)
	}
	for block, rest := pem.Decode(typed.PEM(text)); block != nil; block, rest = pem.Decode(rest) {
		if cert, err := x509.ParseCertificate(block.Bytes); err == nil { // anything else is a key
			b.Certificates = append(b.Certificates, cert)
		}
	}
	return b, nil
}

// Has reports whether the bundle holds a certificate with the key of this one.
func (b *Bundle) Has(cert *x509.Certificate) bool {
	return slices.ContainsFunc(b.Certificates, func(c *x509.Certificate) bool {
		return bytes.Equal(c.RawSubjectPublicKeyInfo, cert.RawSubjectPublicKeyInfo)
	})
}

// ReadPair reads a certificate and its key.
func ReadPair(certFile, keyFile string) (*tls.Certificate, error) {
	chain, err := typed.ReadFile(certFile, maxFileBytes)
	if err != nil {
		return nil, err
	}
	key, err := typed.ReadFile(keyFile, maxFileBytes)
	if err != nil {
		return nil, err
	}
	if bytes.Contains(key, []byte("ENCRYPTED")) {
		return nil, fmt.Errorf("the key in %s has a password: keep it without one, readable by this user alone (openssl pkey -in FILE)", keyFile)
	}
	pair, err := Pair{typed.PEM(chain), typed.PEM(key)}.TLS()
	if err != nil {
		return nil, fmt.Errorf("%s and %s are not a certificate and its key (%s): copy both again, in PEM, from where they were issued",
			certFile, keyFile, strings.TrimPrefix(err.Error(), "tls: "))
	}
	return &pair, nil
}

// CheckPair finds what does not keep ReadPair from working, and is wrong all the same: a broken
// certificate further up the chain, and a key that is no secret. The file's group may read the key,
// which is how containers and system services are given theirs.
func CheckPair(certFile, keyFile string) error {
	if _, err := ReadBundle(certFile); err != nil {
		return err
	}
	info, err := os.Stat(keyFile)
	if err == nil && info.Mode().Perm()&0o006 != 0 {
		return fmt.Errorf("every user of this machine may read or change the key in %s: run chmod o-rwx %[1]s", keyFile)
	}
	return err
}

// ReadAuthority reads one that is to issue certificates: the first of its file.
func ReadAuthority(certFile, keyFile string) (*Authority, error) {
	pair, err := ReadPair(certFile, keyFile)
	if err != nil {
		return nil, err
	}
	if err := CheckPair(certFile, keyFile); err != nil {
		return nil, err
	}
	if !pair.Leaf.IsCA {
		return nil, fmt.Errorf("%s is not the certificate of an authority", certFile)
	}
	return &Authority{cert: pair.Leaf, key: pair.PrivateKey}, nil
}

// Names are those that a certificate is good for, as Issue takes them.
func Names(cert *x509.Certificate) []string {
	names := slices.Clone(cert.DNSNames)
	for _, ip := range cert.IPAddresses {
		names = append(names, ip.String())
	}
	for _, uri := range cert.URIs {
		names = append(names, uri.String())
	}
	if i := slices.Index(names, cert.Subject.CommonName); i > 0 { // which Issue was given first
		names[0], names[i] = names[i], names[0]
	}
	return names
}
