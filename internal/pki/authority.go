// Package pki makes certificates and reads them from files.
//
//	authority.go  a certificate authority, and what it issues
//	files.go      authorities and bundles as operators supply them
//
// The nodes of a cluster have an authority of their own for the port between them, which signs
// nothing else. That is why no certificate of a client or a service is good there.
package pki

import (
	"crypto"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"errors"
	"fmt"
	"net"
	"net/url"
	"regexp"
	"strings"
	"time"
)

// Use is the end of a connection that a certificate is good for.
type Use uint8

// A node or a service is at both ends: Server | Client.
const (
	Server Use = 1 << iota
	Client
)

const (
	authorityLifetime = 10 * 365 * 24 * time.Hour
	clockSlack        = 24 * time.Hour // for machines whose clocks are behind
)

// Pair is a certificate and its key, in PEM.
type Pair struct{ Cert, Key []byte }

// TLS is the pair as package tls takes it.
func (p Pair) TLS() (tls.Certificate, error) { return tls.X509KeyPair(p.Cert, p.Key) }

// Authority issues certificates.
type Authority struct {
	Pair // of a new one; empty if it was read from files
	cert *x509.Certificate
	key  crypto.PrivateKey
}

// NewAuthority makes one that lasts ten years.
func NewAuthority(name string, now time.Time) (*Authority, error) {
	pair, err := sign(&x509.Certificate{
		// Clients choose their certificate by the subject of its authority, so no two have the same.
		Subject:   pkix.Name{CommonName: name, SerialNumber: rand.Text()},
		NotBefore: now.Add(-clockSlack), NotAfter: now.Add(authorityLifetime),
		IsCA: true, BasicConstraintsValid: true, MaxPathLenZero: true, KeyUsage: x509.KeyUsageCertSign | x509.KeyUsageCRLSign,
	}, nil)
	if err != nil {
		return nil, err
	}
	own, err := pair.TLS()
	if err != nil {
		return nil, err
	}
	return &Authority{pair, own.Leaf, own.PrivateKey}, nil
}

// Pool trusts this authority alone.
func (a *Authority) Pool() *x509.CertPool {
	pool := x509.NewCertPool()
	pool.AddCert(a.cert)
	return pool
}

var dnsName = regexp.MustCompile(`^(\*\.)?\w[\w-]{0,62}(\.\w[\w-]{0,62})*$`)

// Issue makes a key and a certificate for DNS names, IP addresses and URIs. It does not outlast
// the authority.
func (a *Authority) Issue(use Use, now time.Time, lifetime time.Duration, names ...string) (Pair, error) {
	if len(names) == 0 {
		return Pair{}, errors.New("a certificate needs a name")
	}
	if now.After(a.cert.NotAfter) {
		return Pair{}, fmt.Errorf("the authority expired on %s: make a new one", a.cert.NotAfter.Format(time.DateOnly))
	}
	c := &x509.Certificate{
		Subject:   pkix.Name{CommonName: fmt.Sprintf("%.64s", names[0])},
		NotBefore: now.Add(-clockSlack), NotAfter: now.Add(min(lifetime, a.cert.NotAfter.Sub(now))),
		BasicConstraintsValid: true, KeyUsage: x509.KeyUsageDigitalSignature,
	}
	if use&Server != 0 {
		c.ExtKeyUsage = append(c.ExtKeyUsage, x509.ExtKeyUsageServerAuth)
	}
	if use&Client != 0 {
		c.ExtKeyUsage = append(c.ExtKeyUsage, x509.ExtKeyUsageClientAuth)
	}
	for _, name := range names {
		uri, err := url.Parse(name)
		switch ip := net.ParseIP(name); {
		case ip != nil && !ip.IsUnspecified():
			c.IPAddresses = append(c.IPAddresses, ip)
		case err == nil && uri.Scheme != "" && uri.Host != "":
			c.URIs = append(c.URIs, uri)
		case dnsName.MatchString(name) && strings.Trim(name, "0123456789.") != "": // which is a mistyped address
			c.DNSNames = append(c.DNSNames, name)
		default:
			return Pair{}, fmt.Errorf("%q cannot be a name in a certificate: write a DNS name, the IP address of one machine, or a URI", name)
		}
	}
	return sign(c, a)
}

// sign makes a key for a certificate, and signs it; with that very key if there is no authority.
func sign(c *x509.Certificate, by *Authority) (Pair, error) {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return Pair{}, err
	}
	if by == nil {
		by = &Authority{cert: c, key: key}
	}
	cert, err := x509.CreateCertificate(rand.Reader, c, by.cert, key.Public(), by.key)
	if err != nil {
		return Pair{}, err
	}
	secret, err := x509.MarshalPKCS8PrivateKey(key)
	if err != nil {
		return Pair{}, err
	}
	return Pair{pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: cert}), pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: secret})}, nil
}
