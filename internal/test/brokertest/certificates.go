// Package brokertest has what the tests of message brokers share: certificates, and a proxy that breaks
// connections.
package brokertest

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"errors"
	"net"
	"os"
	"path/filepath"
	"time"
)

// ClientName is the common name in the client's certificate.
const ClientName = "client"

// Certificates names the PEM files of a CA, and of a server and a client that it has signed. The server's
// certificate is valid for 127.0.0.1 only.
type Certificates struct {
	CA, ServerCert, ServerKey, ClientCert, ClientKey string
}

// NewCertificates creates the files in dir.
func NewCertificates(dir string) (Certificates, error) {
	path := func(name string) string { return filepath.Join(dir, name) }
	ca := &x509.Certificate{Subject: pkix.Name{CommonName: "ca"}, IsCA: true, BasicConstraintsValid: true, KeyUsage: x509.KeyUsageCertSign}
	server := &x509.Certificate{Subject: pkix.Name{CommonName: "server"}, IPAddresses: []net.IP{net.IPv4(127, 0, 0, 1)}}
	client := &x509.Certificate{Subject: pkix.Name{CommonName: ClientName}}
	var caKey *ecdsa.PrivateKey
	for _, template := range []*x509.Certificate{ca, server, client} {
		key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
		if err != nil {
			return Certificates{}, err
		}
		if template == ca {
			caKey = key
		}
		template.NotBefore, template.NotAfter = time.Now().Add(-time.Hour), time.Now().Add(24*time.Hour)
		cert, certErr := x509.CreateCertificate(rand.Reader, template, ca, key.Public(), caKey)
		private, keyErr := x509.MarshalPKCS8PrivateKey(key)
		name := path(template.Subject.CommonName)
		if err := errors.Join(certErr, keyErr, writePEM(name+".crt", "CERTIFICATE", cert), writePEM(name+".key", "PRIVATE KEY", private)); err != nil {
			return Certificates{}, err
		}
	}
	return Certificates{
		CA: path("ca.crt"), ServerCert: path("server.crt"), ServerKey: path("server.key"),
		ClientCert: path(ClientName + ".crt"), ClientKey: path(ClientName + ".key"),
	}, nil
}

func writePEM(path, kind string, der []byte) error {
	return os.WriteFile(path, pem.EncodeToMemory(&pem.Block{Type: kind, Bytes: der}), 0o600)
}
