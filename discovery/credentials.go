package discovery

import (
	"cmp"
	"crypto/tls"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"strings"

	"github.com/assent-tx/assent/internal/text/input"
	"github.com/assent-tx/assent/internal/text/logging"
)

// Environment variables that supply credentials. They apply only if neither a token nor a certificate is
// configured.
const (
	EnvToken     = "ASSENT_TOKEN"
	EnvTokenFile = "ASSENT_TOKEN_FILE"
	EnvCert      = "ASSENT_CERT"
	EnvKey       = "ASSENT_KEY"
)

// Credentials authenticate a caller to the coordinator, and the coordinator to the caller. Files are
// reloaded when they change. Token and key files are rejected if they are world-readable.
//
// The struct tags define the flags of every command and agent, which embed this type with `embed:""`.
type Credentials struct {
	// Token is an API token from `assent token new`, or a JWT. It has no flag, because command lines are
	// visible to other users.
	Token     string `kong:"-" json:"-"`
	TokenFile string `name:"token-file" placeholder:"FILE" help:"File with the API token to authenticate with (default: ASSENT_TOKEN_FILE, or the token in ASSENT_TOKEN)."`
	CertFile  string `name:"cert" placeholder:"FILE" help:"Client certificate to authenticate with, in PEM (default: ASSENT_CERT)."`
	KeyFile   string `name:"cert-key" placeholder:"FILE" help:"Private key of the client certificate (default: ASSENT_KEY)."`
	CAFile    string `name:"ca" placeholder:"FILE" help:"CA certificates for verifying the coordinator, in addition to the system's (default: ASSENT_ENDPOINTS_CA)."`
}

const (
	maxTokenBytes = 16 << 10
	minTokenBytes = 32 // no issuer generates shorter tokens
)

// login holds the current credentials.
type login struct {
	token *input.Renewed[string]      // empty if there is no token
	tls   *input.Renewed[*tls.Config] // nil means the system's CAs and no client certificate
}

// completeCredentials fills in credentials from the environment, except those that the caller's TLS or
// HTTPClient is responsible for.
func (c *Config) completeCredentials() error {
	env := func(name string) string { return input.Value(os.Getenv(name)) }
	own, cr := c.TLS == nil && c.HTTPClient == nil, &c.Credentials
	certified := c.TLS != nil && (len(c.TLS.Certificates) > 0 || c.TLS.GetClientCertificate != nil)
	if cr.Token == "" && cr.TokenFile == "" && cr.CertFile == "" && !certified {
		cr.Token, cr.TokenFile = env(EnvToken), env(EnvTokenFile)
		if c.HTTPClient == nil {
			cr.CertFile = env(EnvCert)
		}
	}
	if cr.CertFile != "" {
		cr.KeyFile = cmp.Or(cr.KeyFile, env(EnvKey))
	}
	if own {
		cr.CAFile = cmp.Or(cr.CAFile, env(EnvAuthorities))
	}
	switch {
	case cr.Token != "" && cr.TokenFile != "":
		return fmt.Errorf("both a token (%s) and a token file (%s) are set: specify only one", EnvToken, EnvTokenFile)
	case (cr.CertFile == "") != (cr.KeyFile == ""):
		return fmt.Errorf("a certificate (--cert, %s) and its key (--cert-key, %s) must be set together", EnvCert, EnvKey)
	case c.HTTPClient != nil && (cr.CertFile != "" || cr.CAFile != ""):
		return errors.New("with an HTTPClient, certificates and CAs come from its transport: set them there, or omit the HTTPClient")
	}
	return nil
}

func (c *Credentials) hasToken() bool { return c.Token != "" || c.TokenFile != "" }

func (c *Config) login() (l login, err error) {
	cr := &c.Credentials
	failed := func(err error) {
		logging.OrDefault(c.Logger).Warn("assent: cannot reload a credential; keeping the previous one", "error", err)
	}
	if l.token, err = input.Renew(cr.readToken, failed, cr.TokenFile); err != nil {
		return l, err
	}
	l.tls, err = input.Renew(c.readTLS, failed, cr.CertFile, cr.KeyFile, cr.CAFile)
	return l, err
}

// readToken returns the token. Its errors never contain the token.
func (c *Credentials) readToken() (string, error) {
	if !c.hasToken() {
		return "", nil
	}
	token, where := c.Token, "the token ("+EnvToken+")"
	if c.TokenFile != "" {
		text, err := input.ReadSecret(c.TokenFile, maxTokenBytes)
		if _, missing := os.Stat(c.TokenFile); err != nil && missing != nil &&
			len(c.TokenFile) >= minTokenBytes && !strings.ContainsAny(c.TokenFile, `/\`) {
			err = fmt.Errorf("%w, and its name looks like a token: a token belongs in %s", fs.ErrNotExist, EnvToken)
		}
		if err != nil {
			return "", fmt.Errorf("the token file (--token-file, %s): %w", EnvTokenFile, err)
		}
		token, where = string(text), "the token in "+c.TokenFile
	}
	token, err := input.Token(token)
	if err != nil {
		return "", fmt.Errorf("%s %w", where, err)
	}
	return token, nil
}

func (c *Config) readTLS() (*tls.Config, error) {
	cr := &c.Credentials
	if cr.CAFile == "" && cr.CertFile == "" {
		return c.TLS, nil
	}
	t := cmp.Or(c.TLS.Clone(), &tls.Config{MinVersion: tls.VersionTLS12})
	if cr.CAFile != "" {
		var err error
		if t.RootCAs, err = Authorities(cr.CAFile); err != nil {
			return nil, fmt.Errorf("--ca, %s: %w", EnvAuthorities, err)
		}
	}
	if cr.CertFile != "" {
		pair, err := input.KeyPair(cr.CertFile, cr.KeyFile)
		if err != nil {
			return nil, fmt.Errorf("the client certificate: %w", err)
		}
		// Send it whichever CAs the node requests: a wrong certificate should be rejected, not omitted.
		t.GetClientCertificate = func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return pair, nil }
	}
	return t, nil
}
