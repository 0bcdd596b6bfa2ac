package experiments

import (
	"crypto/rand"
	"crypto/sha256"
	"crypto/tls"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"github.com/assent-tx/assent/internal/bench"
	"github.com/assent-tx/assent/internal/node/auth/pki"
	"github.com/assent-tx/assent/internal/protocol/signature"
)

// protect generates the certificates, keys and API token that p requires, writes their files to cfg.Dir, and makes cfg use them.
func protect(cfg *bench.Config, p Protection) error {
	s := &cfg.Security
	var failed error
	write := func(name string, text []byte) string {
		file := filepath.Join(cfg.Dir, name)
		failed = errors.Join(failed, os.WriteFile(file, text, 0o600))
		return file
	}
	if p.TLS {
		ca, pair, err := newCertificate("api")
		if err != nil {
			return err
		}
		s.TLS = &tls.Config{MinVersion: tls.VersionTLS13, RootCAs: ca.Pool()}
		s.ParticipantFlags = []string{"--tls-cert", write("api.pem", pair.Cert), "--tls-key", write("api.key", pair.Key)}
		cfg.ServeFlags = append([]string{"--participant-ca", write("ca.pem", ca.Cert)}, s.ParticipantFlags...)
		if p.plainCalls {
			s.ParticipantFlags = nil
		}
	}
	if p.TLS && cfg.Nodes > 1 {
		ca, pair, err := newCertificate("peers")
		if err != nil {
			return err
		}
		cfg.ServeFlags = append(cfg.ServeFlags, "--peer-ca", write("peer-ca.pem", ca.Cert),
			"--peer-cert", write("peer.pem", pair.Cert), "--peer-key", write("peer.key", pair.Key))
	}
	if p.Token {
		token := rand.Text() + rand.Text()
		s.Authorization = []string{"Bearer " + token}
		identities := fmt.Appendf(nil, `identities: [{name: bench, roles: ["submit:bench-*,held", register, read], tokens: ["sha256:%x"]}]`,
			sha256.Sum256([]byte(token)))
		keys := write("signing.keys", []byte(signature.NewClusterKey().Text()))
		cfg.ServeFlags = append(cfg.ServeFlags, "--identities", write("identities.yaml", identities), "--signing-keys", keys)
		s.ParticipantFlags = append(s.ParticipantFlags, "--signing-keys", keys)
	}
	return failed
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
