package mysql

import (
	"cmp"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"log/slog"
	"net"
	"strings"

	"github.com/assent-tx/assent/internal/agent"
)

// tlsMode is the equivalent of the mysql client's --ssl-mode.
type tlsMode uint8

const (
	tlsUnset          tlsMode = iota
	tlsDisabled               // plaintext
	tlsPreferred              // encrypted if the server supports it
	tlsRequired               // encrypted, but the server is not verified
	tlsVerifyCA               // the certificate is verified, except for its host name
	tlsVerifyIdentity         // the certificate is verified
)

// tlsModes has the values of the parameters tls (Go) and sslMode (MySQL's and MariaDB's own clients).
var tlsModes = map[string]tlsMode{
	"false": tlsDisabled, "0": tlsDisabled, "disabled": tlsDisabled, "disable": tlsDisabled,
	"preferred": tlsPreferred, "prefer": tlsPreferred,
	"skip-verify": tlsRequired, "required": tlsRequired, "require": tlsRequired, "trust": tlsRequired,
	"verify-ca": tlsVerifyCA,
	"true":      tlsVerifyIdentity, "1": tlsVerifyIdentity, "verify-identity": tlsVerifyIdentity, "verify-full": tlsVerifyIdentity,
}

// tlsModeOf returns the mode that a DSN's parameters request. Their names and values are in lower case.
func tlsModeOf(parameters map[string]string) (tlsMode, error) {
	name := cmp.Or(parameters["sslmode"], parameters["tls"], parameters["ssl"], parameters["usessl"])
	if name == "" && (isTrue(parameters["requiressl"]) || isTrue(parameters["verifyservercertificate"])) {
		name = "true"
	}
	mode, known := tlsModes[strings.ReplaceAll(name, "_", "-")]
	switch {
	case name != "" && !known:
		return 0, errors.New("the DSN has an invalid TLS mode: set sslMode to DISABLED, PREFERRED, REQUIRED, VERIFY_CA or VERIFY_IDENTITY")
	case name == "true" && (parameters["verifyservercertificate"] == "false" || isTrue(parameters["trustservercertificate"])):
		return tlsRequired, nil
	}
	return mode, nil
}

// effectiveTLS combines the DSN's mode with the flags. Naming a file requires TLS, and naming a CA requires that it
// is used.
func (d *dsn) effectiveTLS(c *agent.Connection) (tlsMode, error) {
	mode := d.tls
	switch {
	case mode == tlsDisabled && c.UsesTLS():
		return 0, errors.New("the DSN disables TLS, but --dsn-ca or --dsn-cert is set: remove one of them")
	case mode <= tlsPreferred && c.UsesTLS():
		mode = tlsVerifyIdentity
	case mode == tlsRequired && c.DSNCA != "":
		mode = tlsVerifyCA
	case mode == tlsUnset && d.network == "unix":
		mode = tlsDisabled
	case mode == tlsUnset:
		mode = tlsPreferred
	}
	switch {
	case d.cleartext && mode < tlsRequired && d.network != "unix":
		return 0, errors.New("the DSN has allowCleartextPasswords without requiring TLS: add sslMode=VERIFY_IDENTITY")
	case mode == tlsVerifyIdentity && d.network == "unix":
		return 0, errors.New("a Unix socket has no host name to verify: set sslMode=VERIFY_CA in the DSN")
	}
	return mode, nil
}

// tlsConfig returns the configuration for a mode other than tlsDisabled.
func tlsConfig(mode tlsMode, address string, c *agent.Connection, log *slog.Logger) (*tls.Config, error) {
	config, err := c.TLS(log)
	if err != nil {
		return nil, err
	}
	config.ServerName, _, _ = net.SplitHostPort(address) // a socket's path has no host
	config.InsecureSkipVerify = mode != tlsVerifyIdentity
	if mode == tlsVerifyCA {
		config.VerifyConnection = func(state tls.ConnectionState) error {
			options := x509.VerifyOptions{Roots: config.RootCAs, Intermediates: x509.NewCertPool()}
			for _, intermediate := range state.PeerCertificates[1:] { // never empty on a client
				options.Intermediates.AddCert(intermediate)
			}
			_, err := state.PeerCertificates[0].Verify(options)
			return err
		}
	}
	return config, nil
}
