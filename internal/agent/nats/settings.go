package nats

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strconv"
	"strings"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nkeys"

	"github.com/assent-tx/assent/internal/agent"
	"github.com/assent-tx/assent/internal/agent/publish"
	"github.com/assent-tx/assent/internal/text/input"
)

// Kind describes the command `assent agent nats`.
func Kind() agent.Kind {
	return agent.Kind{
		Name: "nats", Help: "Run an agent that publishes to NATS JetStream when a transaction commits.",
		Detail: `Offers the action publish, which stores messages in JetStream streams if and only if
the transaction commits. A message is stored once if any retry arrives within the
stream's duplicate window, and at least once otherwise.

  ASSENT_AGENT_DSN=nats://127.0.0.1:4222 assent agent nats --service events

  {"service":"events","action":"publish","order":"order/17","payload":{"messages":[
    {"subject":"orders.paid","value":{"order":17}}]}}

Create your streams first: a subject without one aborts the transaction. See
docs/guides/nats.md for details.`,
		Settings:    func() agent.Opener { return &Settings{} },
		DSNExample:  "nats://user:password@n1:4222,n2:4222",
		ActionsOnly: true,
	}
}

// Settings holds the NATS-specific settings of an agent.
type Settings struct {
	agent.Connection
	Creds string `name:"creds" placeholder:"FILE" help:"Credentials file with the user's JWT and NKey seed. It is read again for each connection."`
	NKey  string `name:"nkey" placeholder:"FILE" help:"File with the user's NKey seed."`
}

// maxCredentialsBytes limits the files of --creds and --nkey.
const maxCredentialsBytes = 1 << 20

// target says how to connect.
type target struct {
	servers string // comma-separated URLs without credentials
	domain  string // the JetStream domain, if any
	options []nats.Option
}

// Validate implements agent.Opener.
func (s *Settings) Validate() error {
	_, err := s.target(nil)
	return err
}

// Open implements agent.Opener.
func (s *Settings) Open(ctx context.Context, env *agent.Environment) (agent.Backend, error) {
	log := env.Logger.With("service", env.Service)
	t, err := s.target(log)
	if err != nil {
		return nil, err
	}
	t.options = append(t.options, nats.Name("assent agent "+env.Service))
	b, err := open(ctx, t, env.RequestSweep, log)
	if err != nil {
		return nil, err
	}
	p, err := publish.New(b, env, publish.ConnectedGauge(b.client.connected))
	if err != nil {
		return nil, err
	}
	return p, nil
}

func (s *Settings) parseDSN() (*agent.URL, error) {
	dsn, err := s.ReadDSN()
	if err != nil {
		return nil, err
	}
	dsn = agent.CleanDSN(dsn)
	if !strings.Contains(dsn, "://") {
		dsn = "nats://" + dsn // as NATS clients do
	}
	return publish.ParseURLs(dsn, "4222", "nats", "tls")
}

func (s *Settings) target(log *slog.Logger) (*target, error) {
	u, err := s.parseDSN()
	if err != nil {
		return nil, err
	}
	if err := u.CheckQuery("domain", "inbox_prefix", "tls_first"); err != nil {
		return nil, err
	}
	if u.Path != "" {
		return nil, errors.New("the DSN has a path, which NATS does not use: remove it; in a password use %2F for /")
	}
	t := &target{servers: u.Scheme + "://" + strings.Join(u.Hosts, ","+u.Scheme+"://"), domain: u.Query.Get("domain")}
	if t.domain != "" && (checkSubject(t.domain) != nil || strings.Contains(t.domain, ".")) {
		return nil, errors.New("the DSN's domain must be a name without dots, spaces and wildcards")
	}
	if prefix := u.Query.Get("inbox_prefix"); prefix != "" {
		if checkSubject(prefix) != nil {
			return nil, errors.New("the DSN's inbox_prefix must be a subject without wildcards, such as _INBOX_assent")
		}
		t.options = append(t.options, nats.CustomInboxPrefix(prefix))
	}
	tlsFirst := false
	if u.Query.Has("tls_first") {
		if tlsFirst, err = strconv.ParseBool(u.Query.Get("tls_first")); err != nil {
			return nil, errors.New("the DSN's tls_first must be true or false")
		}
	}
	if tlsFirst {
		t.options = append(t.options, nats.TLSHandshakeFirst())
	}
	if u.Scheme == "tls" || tlsFirst || s.UsesTLS() {
		config, err := s.TLS(log)
		if err != nil {
			return nil, err
		}
		t.options = append(t.options, nats.Secure(config))
	}
	authentication, err := s.authentication(u, s.WatchURL(u, s.parseDSN, log))
	t.options = append(t.options, authentication)
	return t, err
}

// authentication returns the option that identifies the agent.
func (s *Settings) authentication(u *agent.URL, password *agent.Password) (nats.Option, error) {
	switch inDSN := u.User+u.Password != ""; {
	case s.NKey != "" && (s.Creds != "" || inDSN):
		return nil, errors.New("--nkey cannot be combined with --creds or with credentials in the DSN: use only one")
	case s.NKey != "":
		if err := checkSeedFile(s.NKey); err != nil {
			return nil, fmt.Errorf("--nkey: %w", err)
		}
		return nats.NkeyOptionFromSeed(s.NKey)
	case s.Creds != "":
		if err := checkSeedFile(s.Creds); err != nil {
			return nil, fmt.Errorf("--creds: %w", err)
		}
		// A server with auth callout may require a password or token in addition to the credentials file.
		return func(o *nats.Options) error {
			return errors.Join(nats.UserCredentials(s.Creds)(o), userinfo(u, password)(o))
		}, nil
	}
	return userinfo(u, password), nil
}

func userinfo(u *agent.URL, password *agent.Password) nats.Option {
	if u.Password == "" {
		return nats.TokenHandler(password.Fresh)
	}
	return nats.UserInfoHandler(func() (string, string) { return u.User, password.Fresh() })
}

// checkSeedFile checks that a file contains a user's NKey seed.
func checkSeedFile(name string) error {
	if strings.HasPrefix(name, "SU") && len(name) == 58 || strings.Contains(name, "-----BEGIN") {
		return errors.New("expected the name of a file, not its contents")
	}
	text, err := input.ReadFile(name, maxCredentialsBytes)
	if err != nil {
		return err
	}
	defer clear(text)
	key, err := nkeys.ParseDecoratedUserNKey(text)
	if err != nil {
		return fmt.Errorf("%s does not contain a user's NKey seed, which starts with SU", name)
	}
	key.Wipe()
	return nil
}
