package agent

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"strings"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/assent-tx/assent/internal/protocol/wire"
	"github.com/assent-tx/assent/internal/text/input"
)

// Connection holds the flags that tell an agent how to reach its server. Embed it in an Opener. Its errors never
// contain the DSN.
type Connection struct {
	DSN     string `name:"dsn" env:"ASSENT_AGENT_DSN" placeholder:"DSN" help:"Connection string. Other users can read it on the command line: use the environment or --dsn-file."`
	DSNFile string `name:"dsn-file" type:"path" placeholder:"FILE" help:"File that contains only the DSN. Its password is read again for each new connection."`
	DSNCA   string `name:"dsn-ca" placeholder:"FILE" help:"CA that issued the server's certificate (PEM); turns on TLS (default: the system's CAs)."`
	DSNCert string `name:"dsn-cert" placeholder:"FILE" help:"Client certificate to present to the server (PEM); turns on TLS and requires --dsn-key."`
	DSNKey  string `name:"dsn-key" placeholder:"FILE" help:"Private key of --dsn-cert (PEM)."`

	reloads *reloads
}

// maxDSNBytes limits the size of a DSN file.
const maxDSNBytes = 8 << 10

var errHalfKeyPair = errors.New("--dsn-cert and --dsn-key must be set together")

// ReadDSN returns the DSN as it is written in the flag, the environment or the file, without the file's comment
// lines. It also rejects combinations of the flags that cannot work.
func (c *Connection) ReadDSN() (string, error) {
	given := input.Value(c.DSN) != ""
	switch {
	case (c.DSNCert == "") != (c.DSNKey == ""):
		return "", errHalfKeyPair
	case given && c.DSNFile != "":
		return "", errors.New("--dsn (or ASSENT_AGENT_DSN) and --dsn-file are both set: specify only one")
	case given:
		return c.DSN, nil
	case c.DSNFile == "":
		return "", errors.New("no server specified: set ASSENT_AGENT_DSN, or use --dsn-file or --dsn")
	}
	text, err := input.ReadFile(c.DSNFile, maxDSNBytes)
	if err != nil {
		// If a DSN was passed as the file's name, the error would quote the DSN, so mask it.
		return "", fmt.Errorf("--dsn-file: %w", &redactedError{text: input.Masked(err.Error()), cause: err})
	}
	var lines []string
	for line := range strings.Lines(string(text)) {
		line = strings.TrimSpace(line)
		if line != "" && line[0] != '#' {
			lines = append(lines, line)
		}
	}
	if len(lines) == 0 {
		return "", fmt.Errorf("--dsn-file: %s contains no DSN: the file must contain only the DSN", c.DSNFile)
	}
	return strings.Join(lines, "\n"), nil
}

// MaskedFileDSN returns the DSN that --dsn-file has now, without its credentials, or "" if there is no such file.
func (s *Settings) MaskedFileDSN() string {
	if connection, ok := s.Database.(interface{ maskedFileDSN() string }); ok {
		return connection.maskedFileDSN()
	}
	return ""
}

func (c *Connection) maskedFileDSN() string {
	if info, err := os.Stat(c.DSNFile); err != nil || !info.Mode().IsRegular() { // a pipe can be read only once
		return ""
	}
	dsn, _ := c.ReadDSN() // Opener.Validate reports an unusable file
	return input.Masked(CleanDSN(dsn))
}

// certificateCollectors returns gauges of the expiry of --dsn-cert. Only the database sees that certificate, so no
// node can report it.
func (c *Connection) certificateCollectors() []prometheus.Collector {
	if c.DSNCert == "" {
		return nil
	}
	gauge := func(name, help string, value func(*x509.Certificate) float64) prometheus.Collector {
		options := prometheus.GaugeOpts{Name: name, Help: help + "; 0 if it cannot be read.", ConstLabels: prometheus.Labels{"use": "dsn"}}
		return prometheus.NewGaugeFunc(options, func() float64 {
			cert, err := input.AnyKeyPair(c.DSNCert, c.DSNKey)
			if err != nil {
				return 0
			}
			return value(cert.Leaf)
		})
	}
	return []prometheus.Collector{
		gauge("assent_agent_certificate_expiry_timestamp_seconds", "Unix time at which --dsn-cert expires",
			func(leaf *x509.Certificate) float64 { return float64(leaf.NotAfter.Unix()) }),
		gauge("assent_agent_certificate_notice_seconds", "How long before its expiry --dsn-cert is reported",
			func(leaf *x509.Certificate) float64 {
				return wire.CertificateNotice(leaf.NotAfter.Sub(leaf.NotBefore)).Seconds()
			}),
	}
}

// UsesTLS reports whether a flag names a file for TLS. The agent must then use TLS, whatever the DSN says.
func (c *Connection) UsesTLS() bool { return c.DSNCA != "" || c.DSNCert != "" }

// TLS returns the configuration for TLS connections to the server, without a ServerName. The client certificate
// is reloaded when its files change, and failures to do so go to log, which may be nil.
func (c *Connection) TLS(log *slog.Logger) (*tls.Config, error) {
	if (c.DSNCert == "") != (c.DSNKey == "") {
		return nil, errHalfKeyPair
	}
	config := &tls.Config{MinVersion: tls.VersionTLS12}
	if c.DSNCA != "" {
		pem, err := input.ReadFile(c.DSNCA, maxCABytes)
		if err != nil {
			return nil, fmt.Errorf("--dsn-ca: %w", err)
		}
		config.RootCAs = x509.NewCertPool()
		if err := input.AddAuthorities(config.RootCAs, pem); err != nil {
			return nil, fmt.Errorf("--dsn-ca: %s: %w", c.DSNCA, err)
		}
	}
	if c.DSNCert == "" {
		return config, nil
	}
	cert, err := input.Renew(func() (*tls.Certificate, error) { return input.KeyPair(c.DSNCert, c.DSNKey) }, func(err error) {
		if log != nil {
			log.Warn("cannot reload --dsn-cert; keeping the previous certificate", "error", err)
		}
	}, c.DSNCert, c.DSNKey)
	if err != nil {
		return nil, fmt.Errorf("--dsn-cert, --dsn-key: %w", err)
	}
	c.reloads.watch("--dsn-cert", cert.Trouble)
	config.GetClientCertificate = func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return cert.Fresh(), nil }
	return config, nil
}
