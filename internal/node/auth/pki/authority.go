// Package pki creates certificates and reads them from files.
//
// A cluster has a dedicated CA for the peer port, which signs only node certificates. The certificate of a
// client or a service is therefore never valid on that port.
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

// Use is the side of a connection for which a certificate is valid.
type Use uint8

// Nodes and services act on both sides, and so use Server | Client.
const (
	Server Use = 1 << iota
	Client
)

const (
	caLifetime = 10 * 365 * 24 * time.Hour
	clockSlack = 24 * time.Hour // backdating, for machines whose clocks are behind
)

// Pair is a certificate and its key, in PEM.
type Pair struct{ Cert, Key []byte }

// TLS converts the pair to a tls.Certificate.
func (p Pair) TLS() (tls.Certificate, error) { return tls.X509KeyPair(p.Cert, p.Key) }

// Authority is a CA that can issue certificates.
type Authority struct {
	Pair // set by NewAuthority; empty if the CA was read from files
	cert *x509.Certificate
	key  crypto.PrivateKey
}

// NewAuthority creates a CA that is valid for ten years.
func NewAuthority(name string, now time.Time) (*Authority, error) {
	pair, err := sign(&x509.Certificate{
		// Clients select a certificate by the subject of its CA, so each CA gets a unique subject.
		Subject:   pkix.Name{CommonName: name, SerialNumber: rand.Text()},
		NotBefore: now.Add(-clockSlack), NotAfter: now.Add(caLifetime),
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

// Pool returns a pool that trusts only this CA.
func (a *Authority) Pool() *x509.CertPool {
	pool := x509.NewCertPool()
	pool.AddCert(a.cert)
	return pool
}

var dnsName = regexp.MustCompile(`^(\*\.)?\w[\w-]{0,62}(\.\w[\w-]{0,62})*$`)

// Issue creates a key and a certificate for the given DNS names, IP addresses and URIs. The certificate
// expires no later than the CA.
func (a *Authority) Issue(use Use, now time.Time, lifetime time.Duration, names ...string) (Pair, error) {
	if len(names) == 0 {
		return Pair{}, errors.New("a certificate needs a name")
	}
	if now.After(a.cert.NotAfter) {
		return Pair{}, fmt.Errorf("the CA expired on %s: create a new one", a.cert.NotAfter.Format(time.DateOnly))
	}
	c := &x509.Certificate{
		Subject:   pkix.Name{CommonName: fmt.Sprintf("%.64s", names[0])},
		NotBefore: now.Add(-backdating(lifetime)), NotAfter: now.Add(min(lifetime, a.cert.NotAfter.Sub(now))),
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
		case dnsName.MatchString(name) && strings.Trim(name, "0123456789.") != "": // only digits and dots would be a mistyped IP address
			c.DNSNames = append(c.DNSNames, name)
		default:
			return Pair{}, fmt.Errorf("%q is not a valid name for a certificate: use a DNS name, the IP address of one machine, or a URI", name)
		}
	}
	return sign(c, a)
}

// backdating returns the clock slack of a certificate. The slack counts as lifetime when the expiry is judged, so it
// must stay small enough that a renewal after two thirds of the lifetime comes before any warning.
func backdating(lifetime time.Duration) time.Duration {
	atLeast := min(5*time.Minute, lifetime/4)
	return min(clockSlack, max(lifetime/10, atLeast, 0))
}

// sign generates a key for c and signs the certificate. If by is nil, the certificate is self-signed.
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
	return Pair{
		pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: cert}), pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: secret}),
	}, nil
}
