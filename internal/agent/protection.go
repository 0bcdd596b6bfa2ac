package agent

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"log/slog"

	"github.com/assent-tx/assent/internal/typed"
	"github.com/assent-tx/assent/participant"
)

// Protection keeps others than the coordinator from a service's listener.
type Protection struct {
	ServiceKeyFile string   `group:"security" env:"ASSENT_SERVICE_KEY_FILE" placeholder:"FILE" help:"File with what 'assent service key' prints: calls must be signed with it. Keys and certificates are read again when they change."`
	TLSCert        string   `group:"security" name:"tls-cert" placeholder:"FILE" help:"Certificate of --listen (PEM); with --tls-key."`
	TLSKey         string   `group:"security" name:"tls-key" placeholder:"FILE" help:"Its key (PEM)."`
	CallerCA       string   `group:"security" name:"caller-ca" placeholder:"FILE" help:"Authority of the nodes' --participant-cert (PEM): calls must come with such a certificate; with --caller-name."`
	CallerName     []string `group:"security" placeholder:"NAME" help:"Subject alternative name of such a certificate; repeatable. *: any, where the authority signs for nodes alone."`

	Keys func() []string `kong:"-" json:"-"` // instead of ServiceKeyFile, in a node's process
}

// Check refuses protection that would be only half on.
func (p *Protection) Check() error {
	switch {
	case (p.TLSCert == "") != (p.TLSKey == ""):
		return errors.New("--tls-cert and --tls-key go together")
	case (p.CallerCA == "") != (len(p.CallerName) == 0):
		return errors.New("--caller-ca and --caller-name go together: an authority may sign for others than the coordinator")
	case p.CallerCA != "" && p.TLSCert == "":
		return errors.New("--caller-ca needs --tls-cert and --tls-key")
	}
	return nil
}

// Trust is what the handler checks.
func (p *Protection) Trust() participant.Trust {
	return participant.Trust{KeysFile: p.ServiceKeyFile, KeysFunc: p.Keys, CallerNames: p.CallerName}
}

// TLS is that of the listener; nil: it has none.
func (p *Protection) TLS(log *slog.Logger) (*tls.Config, error) {
	if p.TLSCert == "" {
		return nil, nil //nolint:nilnil // plain connections
	}
	latest, err := typed.Renew(p.readTLS, func(err error) {
		log.Warn("a certificate cannot be read again; the last one counts", "error", err)
	}, p.TLSCert, p.TLSKey, p.CallerCA)
	if err != nil {
		return nil, err
	}
	return &tls.Config{GetConfigForClient: func(*tls.ClientHelloInfo) (*tls.Config, error) { return latest.Fresh(), nil }}, nil
}

const maxAuthoritiesBytes = 16 << 20

func (p *Protection) readTLS() (*tls.Config, error) {
	cert, err := typed.KeyPair(p.TLSCert, p.TLSKey)
	if err != nil {
		return nil, fmt.Errorf("--tls-cert, --tls-key: %w", err)
	}
	// A resumed session would outlive the authority that it was checked by.
	c := &tls.Config{MinVersion: tls.VersionTLS12, Certificates: []tls.Certificate{*cert}, SessionTicketsDisabled: true}
	if p.CallerCA == "" {
		return c, nil
	}
	pem, err := typed.ReadFile(p.CallerCA, maxAuthoritiesBytes)
	if err != nil {
		return nil, fmt.Errorf("--caller-ca: %w", err)
	}
	c.ClientCAs, c.ClientAuth = x509.NewCertPool(), tls.VerifyClientCertIfGiven // probes have none; the handler demands it of calls
	if err := typed.AddAuthorities(c.ClientCAs, pem); err != nil {
		return nil, fmt.Errorf("--caller-ca: %s: %w", p.CallerCA, err)
	}
	return c, nil
}
