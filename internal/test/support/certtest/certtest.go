// Package certtest issues certificates for tests. Unlike internal/node/auth/pki, it signs any template, also one
// that has expired or lacks a name.
package certtest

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
	"net"
	"os"
	"path/filepath"
	"time"

	"github.com/assent-tx/assent/internal/test/support/testkit"
)

// Pair is a certificate and its key.
type Pair struct {
	Cert, Key []byte // PEM
	TLS       tls.Certificate
}

// Authority is a self-signed CA.
type Authority struct{ Pair }

// NewAuthority creates a CA with the given common name.
func NewAuthority(name string) *Authority {
	template := &x509.Certificate{
		Subject: pkix.Name{CommonName: name}, IsCA: true, BasicConstraintsValid: true, KeyUsage: x509.KeyUsageCertSign,
	}
	key := newKey()
	return &Authority{sign(template, key, template, key)}
}

// Pool returns a pool that trusts only this CA.
func (a *Authority) Pool() *x509.CertPool {
	pool := x509.NewCertPool()
	pool.AddCert(a.TLS.Leaf)
	return pool
}

// Issue signs a certificate with a common name, for the given DNS names and IP addresses.
func (a *Authority) Issue(commonName string, hosts ...string) Pair {
	template := x509.Certificate{Subject: pkix.Name{CommonName: commonName}}
	for _, host := range hosts {
		if ip := net.ParseIP(host); ip != nil {
			template.IPAddresses = append(template.IPAddresses, ip)
		} else {
			template.DNSNames = append(template.DNSNames, host)
		}
	}
	return a.Sign(template)
}

// Sign creates a key and signs template for it. Without NotAfter, the certificate is valid for a day.
func (a *Authority) Sign(template x509.Certificate) Pair {
	return sign(&template, newKey(), a.TLS.Leaf, a.TLS.PrivateKey)
}

func newKey() *ecdsa.PrivateKey { return testkit.Must(ecdsa.GenerateKey(elliptic.P256(), rand.Reader)) }

func sign(template *x509.Certificate, key *ecdsa.PrivateKey, parent *x509.Certificate, parentKey crypto.PrivateKey) Pair {
	if template.NotAfter.IsZero() {
		template.NotBefore, template.NotAfter = time.Now().Add(-time.Hour), time.Now().Add(24*time.Hour)
	}
	cert := testkit.Must(x509.CreateCertificate(rand.Reader, template, parent, key.Public(), parentKey))
	p := Pair{
		Cert: pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: cert}),
		Key:  pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: testkit.Must(x509.MarshalPKCS8PrivateKey(key))}),
	}
	p.TLS = testkit.Must(tls.X509KeyPair(p.Cert, p.Key))
	return p
}

// ClientName is the common name in the client's certificate of Files.
const ClientName = "client"

// Files names the PEM files of a CA, and of a server and a client that it has signed. The server's
// certificate is valid for 127.0.0.1 only.
type Files struct {
	CA, ServerCert, ServerKey, ClientCert, ClientKey string
}

// NewFiles creates the files in dir.
func NewFiles(dir string) (Files, error) {
	var err error
	write := func(name string, content []byte) string {
		path := filepath.Join(dir, name)
		err = errors.Join(err, os.WriteFile(path, content, 0o600))
		return path
	}
	ca := NewAuthority("ca")
	server, client := ca.Issue("server", "127.0.0.1"), ca.Issue(ClientName)
	files := Files{
		CA:         write("ca.crt", ca.Cert),
		ServerCert: write("server.crt", server.Cert), ServerKey: write("server.key", server.Key),
		ClientCert: write("client.crt", client.Cert), ClientKey: write("client.key", client.Key),
	}
	return files, err
}
