package redis

import (
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"regexp"
	"strconv"
	"strings"
	"time"

	goredis "github.com/redis/go-redis/v9"
	"github.com/redis/go-redis/v9/maintnotifications"

	"github.com/assent-tx/assent/internal/agent"
)

// Kind describes the command `assent agent redis`.
func Kind() agent.Kind {
	return agent.Kind{
		Name: "redis", Help: "Run an agent that makes a Redis or Valkey database a participant.",
		Detail: `Makes a Redis or Valkey database take part in transactions, without any custom code.
A prepare checks the commands of an operation and reserves their keys. The commit
applies all of them at once. Other clients must not write to a reserved key.

  ASSENT_AGENT_DSN=redis://127.0.0.1:6379/0 assent agent redis --service shop
  assent txn submit --op shop='{"commands":[{"op":"add","key":"stock:42","by":-3,"min":0}]}' --lock shop=stock/42

The server must be a primary of version 7 or later, not in cluster mode, with
appendonly yes, appendfsync always and no allkeys-* eviction policy. The agent
registers itself and keeps itself registered. It can be stopped and started at any
time; prepared branches stay prepared. See docs/guides/redis.md for details.`,
		DSNExample: "redis://user:password@host:6379/0, or rediss:// for TLS",
		Settings:   func() agent.Opener { return &Settings{} },
	}
}

// Settings holds the Redis-specific settings of an agent. Zero values select the defaults.
type Settings struct {
	agent.Connection

	Prefix         string `group:"database" default:"assent" placeholder:"NAME" help:"Prefix of the keys that hold the agent's records (default: assent). Agents that use the same keys must have the same prefix."`
	TrustSettings  bool   `group:"database" help:"Start even if the server does not allow CONFIG GET. You must then ensure appendfsync always and no-appendfsync-on-rewrite no yourself."`
	MaxConnections int    `group:"database" default:"32" help:"Maximum number of connections to the server."`
}

const (
	defaultPrefix         = "assent"
	defaultMaxConnections = 32
	maxConnections        = 10_000

	// connectionLifetime bounds how long a changed server setting goes unnoticed, because the settings are
	// checked on every new connection.
	connectionLifetime = time.Minute
	// silenceLimit is how long the server may be silent before the watchdog closes all connections. It is below the
	// read timeout, and above the 5 seconds after which a busy server responds with BUSY.
	silenceLimit = 8 * time.Second
)

var (
	validPrefix = regexp.MustCompile(`^[A-Za-z0-9_.:-]{0,63}[A-Za-z0-9_.-]$`)
	bareAddress = regexp.MustCompile(`^(?:[\w.-]+|\[[0-9A-Fa-f:.]+\]):\d+(?:/\d*)?$`)
	socketURL   = regexp.MustCompile(`(?i)^(?:redis\+)?unix://([^/]*@)?/`)
)

// Validate implements agent.Opener.
func (s *Settings) Validate() error {
	switch {
	case s.Prefix != "" && !validPrefix.MatchString(s.Prefix):
		return errors.New("--prefix: use up to 64 letters, digits and the characters _ . : -, without a colon at the end")
	case s.MaxConnections < 0 || s.MaxConnections > maxConnections:
		return fmt.Errorf("--max-connections is %d: use 1 to %d", s.MaxConnections, maxConnections)
	}
	_, err := s.clientOptions(nil)
	return err
}

// parseDSN also accepts host:port, and unix:///path for a socket.
func (s *Settings) parseDSN() (*agent.URL, error) {
	dsn, err := s.ReadDSN()
	if err != nil {
		return nil, err
	}
	dsn = agent.CleanDSN(dsn)
	if bareAddress.MatchString(dsn) {
		dsn = "redis://" + dsn
	}
	if match := socketURL.FindStringSubmatch(dsn); match != nil {
		return agent.ParseURL("unix://"+match[1]+"localhost/"+dsn[len(match[0]):], "6379", "unix")
	}
	return agent.ParseURL(dsn, "6379", "redis", "rediss", "valkey", "valkeys")
}

// clientOptions returns the client's configuration. Its errors never contain the password.
func (s *Settings) clientOptions(log *slog.Logger) (*goredis.Options, error) {
	u, err := s.parseDSN()
	if err != nil {
		return nil, err
	}
	if err := u.CheckQuery("db", "username", "password", "tls", "ssl"); err != nil {
		return nil, err
	}
	if len(u.Hosts) > 1 {
		return nil, errors.New("the DSN has several hosts: specify only the primary; Sentinel and cluster mode are not supported")
	}
	o := &goredis.Options{
		Addr: u.Hosts[0], Username: u.User, Password: u.Password,
		Protocol: 2, DisableIdentity: true, MaintNotificationsConfig: &maintnotifications.Config{Mode: maintnotifications.ModeDisabled},
		MaxRetries: -1, DialerRetries: 1, // the coordinator retries, with its own backoff
		ContextTimeoutEnabled: true, DialTimeout: 5 * time.Second, ReadTimeout: 10 * time.Second,
		PoolSize: s.MaxConnections, PipelinePoolSize: -1,
		ConnMaxLifetime: connectionLifetime, ConnMaxLifetimeJitter: connectionLifetime / 4,
	}
	if o.PoolSize == 0 {
		o.PoolSize = defaultMaxConnections
	}
	if u.Query.Has("username") {
		o.Username = u.Query.Get("username")
	}
	if u.Query.Has("password") {
		o.Password = u.Query.Get("password")
	} else if o.Password == "" && !u.Query.Has("username") {
		o.Username, o.Password = "", u.User // redis-cli reads redis://TEXT@host as a password too
	}
	o.AuthEmptyPassword = o.Username != "" // never fall back to the default user
	database := u.Path
	if u.Scheme == "unix" {
		o.Network, o.Addr, database = "unix", "/"+u.Path, ""
	}
	if o.DB, err = databaseNumber(database, u.Query.Get("db")); err != nil {
		return nil, err
	}
	o.TLSConfig, err = s.tlsConfig(u, log)
	return o, err
}

// watchPassword makes a client with these options read the password again for each new connection.
func (s *Settings) watchPassword(o *goredis.Options, log *slog.Logger) *agent.Password {
	password := s.WatchPassword(loginOf(o), func() (agent.Login, error) {
		latest, err := s.clientOptions(nil)
		if err != nil {
			return agent.Login{}, err
		}
		return loginOf(latest), nil
	}, log)
	o.CredentialsProvider = func() (string, string) { return o.Username, password.Fresh() }
	return password
}

func loginOf(o *goredis.Options) agent.Login {
	return agent.Login{Account: o.Username + "@" + o.Addr, Password: o.Password}
}

func databaseNumber(inPath, inQuery string) (int, error) {
	if inPath != "" && inQuery != "" {
		return 0, errors.New("the DSN specifies the database twice, in its path and with db=")
	}
	n, err := strconv.ParseUint("0"+inPath+inQuery, 10, 31)
	if err != nil {
		return 0, errors.New("the database in the DSN is not a number: use redis://host:6379/0")
	}
	return int(n), nil
}

// tlsConfig returns nil for a plaintext connection.
func (s *Settings) tlsConfig(u *agent.URL, log *slog.Logger) (*tls.Config, error) {
	secure := s.UsesTLS() || u.Scheme == "rediss" || u.Scheme == "valkeys"
	for _, name := range []string{"tls", "ssl"} {
		switch on, err := strconv.ParseBool(strings.ToLower(u.Query.Get(name))); {
		case !u.Query.Has(name):
		case err != nil:
			return nil, fmt.Errorf("the DSN's parameter %s must be true or false", name)
		case !on && secure:
			return nil, fmt.Errorf("the DSN has %s=false, but its scheme, another parameter or a flag requires TLS", name)
		default:
			secure = on
		}
	}
	switch {
	case !secure:
		return nil, nil //nolint:nilnil // nil means plaintext
	case u.Scheme == "unix":
		return nil, errors.New("TLS is not available on a Unix socket")
	}
	config, err := s.TLS(log)
	if err != nil {
		return nil, err
	}
	config.ServerName, _, err = net.SplitHostPort(u.Hosts[0])
	return config, err
}
