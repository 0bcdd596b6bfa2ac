package bench

import (
	"crypto/rand"
	"crypto/sha256"
	"crypto/tls"
	"errors"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"time"

	"github.com/assent-tx/assent/internal/node/auth/pki"
	"github.com/assent-tx/assent/internal/protocol/signature"
	"github.com/assent-tx/assent/internal/text/input"
)

// secrets holds the TLS and authentication settings of one run. The zero value disables both.
type secrets struct {
	tls              *tls.Config // for clients
	authorization    []string    // the clients' Authorization header
	serveFlags       []string
	participantFlags []string
}

// newSecrets generates the certificates, keys and API token that p requires, and writes their files to dir.
func newSecrets(dir string, p Protection, nodes int) (s secrets, err error) {
	var failed error
	write := func(name string, text []byte) string {
		file := filepath.Join(dir, name)
		failed = errors.Join(failed, os.WriteFile(file, text, 0o600))
		return file
	}
	if p.TLS {
		ca, pair, err := newCertificate("api")
		if err != nil {
			return s, err
		}
		s.tls = &tls.Config{MinVersion: tls.VersionTLS13, RootCAs: ca.Pool()}
		s.participantFlags = []string{"--tls-cert", write("api.pem", pair.Cert), "--tls-key", write("api.key", pair.Key)}
		s.serveFlags = append([]string{"--participant-ca", write("ca.pem", ca.Cert)}, s.participantFlags...)
		if p.plainCalls {
			s.participantFlags = nil
		}
	}
	if p.TLS && nodes > 1 {
		ca, pair, err := newCertificate("peers")
		if err != nil {
			return s, err
		}
		s.serveFlags = append(s.serveFlags, "--peer-ca", write("peer-ca.pem", ca.Cert),
			"--peer-cert", write("peer.pem", pair.Cert), "--peer-key", write("peer.key", pair.Key))
	}
	if p.Token {
		token := rand.Text() + rand.Text()
		s.authorization = []string{"Bearer " + token}
		identities := fmt.Appendf(nil, `identities: [{name: bench, roles: ["submit:bench-*,held", register, read], tokens: ["sha256:%x"]}]`,
			sha256.Sum256([]byte(token)))
		keys := write("signing.keys", []byte(signature.NewClusterKey().Text()))
		s.serveFlags = append(s.serveFlags, "--identities", write("identities.yaml", identities), "--signing-keys", keys)
		s.participantFlags = append(s.participantFlags, "--signing-keys", keys)
	}
	return s, failed
}

// newCertificate creates a CA, and a certificate for 127.0.0.1 that it signs.
func newCertificate(name string) (*pki.Authority, pki.Pair, error) {
	ca, err := pki.NewAuthority(name, time.Now())
	if err != nil {
		return nil, pki.Pair{}, err
	}
	pair, err := ca.Issue(pki.Server|pki.Client, time.Now(), 365*24*time.Hour, "127.0.0.1")
	return ca, pair, err
}

// ParticipantFiles are the flags of the participants' process.
type ParticipantFiles struct {
	TLSCert     string `name:"tls-cert" help:"Certificate to serve with."`
	TLSKey      string `name:"tls-key" help:"Private key of the certificate."`
	SigningKeys string `help:"Cluster signing keys for verifying every call."`
}

// read loads the signing keys into p, and returns the TLS configuration, or nil if TLS is off.
func (f ParticipantFiles) read(p *Participants) (config *tls.Config, err error) {
	if f.SigningKeys != "" {
		p.clusterKeys, err = signature.ReadClusterKeys(f.SigningKeys)
	}
	if err != nil || f.TLSCert == "" {
		return nil, err
	}
	pair, err := input.KeyPair(f.TLSCert, f.TLSKey)
	if err != nil {
		return nil, err
	}
	return &tls.Config{MinVersion: tls.VersionTLS13, Certificates: []tls.Certificate{*pair}}, nil
}

// verify checks a call's signature as a real service would. The URL's query is the service's name.
func (p *Participants) verify(r *http.Request, body []byte) error {
	if p.clusterKeys == nil {
		return nil
	}
	keys := p.serviceKeys.Of(p.clusterKeys, r.URL.RawQuery)
	if _, err := signature.Verify(r.Header, keys, body); err != nil {
		return err
	}
	return signature.VerifySubject(r.Header, keys,
		signature.Subject{Key: r.Header.Get("Idempotency-Key"), Action: r.Header.Get("Assent-Action")})
}
