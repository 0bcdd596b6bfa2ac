package mysqltest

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
	"time"
)

// Certificates names the PEM files of a server that was started with Options.TLS.
type Certificates struct {
	CA                    string // signed the server's certificate, which is valid for 127.0.0.1 only, and the client's
	ClientCert, ClientKey string // for accounts with REQUIRE X509
}

// enableTLS writes the certificates and returns the server's flags.
func (s *Server) enableTLS() ([]string, error) {
	path := s.server.Path
	ca := &x509.Certificate{IsCA: true, BasicConstraintsValid: true, KeyUsage: x509.KeyUsageCertSign}
	var caKey *ecdsa.PrivateKey
	for _, c := range []struct {
		name     string
		template *x509.Certificate
	}{
		{"ca", ca},
		{"server", &x509.Certificate{IPAddresses: []net.IP{net.IPv4(127, 0, 0, 1)}}},
		{"client", &x509.Certificate{}},
	} {
		key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
		if err != nil {
			return nil, err
		}
		if caKey == nil {
			caKey = key
		}
		c.template.Subject = pkix.Name{CommonName: c.name}
		c.template.NotBefore, c.template.NotAfter = time.Now().Add(-time.Hour), time.Now().Add(24*time.Hour)
		cert, err := x509.CreateCertificate(rand.Reader, c.template, ca, key.Public(), caKey)
		if err != nil {
			return nil, err
		}
		private, err := x509.MarshalPKCS8PrivateKey(key)
		if err != nil {
			return nil, err
		}
		if err := errors.Join(writePEM(path(c.name+".crt"), "CERTIFICATE", cert), writePEM(path(c.name+".key"), "PRIVATE KEY", private)); err != nil {
			return nil, err
		}
	}
	s.TLS = Certificates{CA: path("ca.crt"), ClientCert: path("client.crt"), ClientKey: path("client.key")}
	return []string{"--ssl-ca=" + s.TLS.CA, "--ssl-cert=" + path("server.crt"), "--ssl-key=" + path("server.key")}, nil
}

func writePEM(path, kind string, der []byte) error {
	return os.WriteFile(path, pem.EncodeToMemory(&pem.Block{Type: kind, Bytes: der}), 0o600)
}
