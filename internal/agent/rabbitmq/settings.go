package rabbitmq

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"math"
	"strconv"
	"strings"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/assent-tx/assent/internal/agent"
	"github.com/assent-tx/assent/internal/agent/publish"
)

// Kind describes the command `assent agent rabbitmq`.
func Kind() agent.Kind {
	return agent.Kind{
		Name: "rabbitmq", Help: "Run an agent that publishes to RabbitMQ when a transaction commits.",
		Detail: `Offers the action publish, which stores messages in RabbitMQ queues if and only if
the transaction commits. Delivery is at least once, and every copy of a message has
the same message-id.

  ASSENT_AGENT_DSN=amqp://guest:guest@127.0.0.1:5672 assent agent rabbitmq --service events

  {"service":"events","action":"publish","order":"order/17","payload":{"messages":[
    {"exchange":"orders","routing_key":"paid","value":{"order":17}}]}}

Declare your exchanges and queues first: a missing exchange aborts the transaction.
See docs/guides/rabbitmq.md for details.`,
		Settings:    func() agent.Opener { return &Settings{} },
		DSNExample:  "amqp://user:password@mq1:5672,mq2:5672/vhost",
		ActionsOnly: true,
	}
}

// Settings holds the RabbitMQ-specific settings of an agent.
type Settings struct {
	agent.Connection
	AllowUnroutable bool `help:"Discard a message that no queue is bound for, unless it sets mandatory. By default it stays in the outbox until a queue is bound."`
}

// target says how to connect.
type target struct {
	name           string   // for error messages; has no password
	hosts          []string // host:port
	tls            *tls.Config
	connectTimeout time.Duration // per host
	config         amqp.Config
	password       *agent.Password // nil if the DSN has none
}

// Validate implements agent.Opener.
func (s *Settings) Validate() error {
	_, err := s.target(nil)
	return err
}

// Open implements agent.Opener.
func (s *Settings) Open(ctx context.Context, env *agent.Environment) (agent.Backend, error) {
	t, err := s.target(env.Logger.With("service", env.Service))
	if err != nil {
		return nil, err
	}
	b, err := open(ctx, t, s.AllowUnroutable, env)
	if err != nil {
		return nil, err
	}
	p, err := publish.New(b, env, b.metrics()...)
	if err != nil {
		return nil, err
	}
	return p, nil
}

// target parses the DSN, whose parameters are those of RabbitMQ's URI specification.
func (s *Settings) target(log *slog.Logger) (*target, error) {
	port := "5672"
	parse := func() (*agent.URL, error) {
		dsn, err := s.ReadDSN()
		if err != nil {
			return nil, err
		}
		return publish.ParseURLs(agent.CleanDSN(dsn), port, "amqp", "amqps")
	}
	u, err := parse()
	if err != nil {
		return nil, err
	}
	err = u.CheckQuery("auth_mechanism", "cacertfile", "certfile", "channel_max", "connection_timeout",
		"heartbeat", "keyfile", "server_name_indication", "verify")
	if err != nil {
		return nil, err
	}
	files := s.Connection
	files.DSNCA = cmp.Or(s.DSNCA, u.Query.Get("cacertfile"))
	files.DSNCert = cmp.Or(s.DSNCert, u.Query.Get("certfile"))
	files.DSNKey = cmp.Or(s.DSNKey, u.Query.Get("keyfile"))
	t := &target{config: amqp.Config{Vhost: cmp.Or(u.Path, "/"), Locale: "en_US"}}
	if u.Scheme == "amqps" || files.UsesTLS() || files.DSNKey != "" || u.Query.Has("verify") || u.Query.Has("server_name_indication") {
		port = "5671"
		if u, err = parse(); err != nil {
			return nil, err
		}
		if cmp.Or(u.Query.Get("verify"), "verify_peer") != "verify_peer" {
			return nil, errors.New("the DSN's verify must be verify_peer, because the agent always verifies the server: name its CA with --dsn-ca")
		}
		if t.tls, err = files.TLS(log); err != nil {
			return nil, err
		}
		t.tls.ServerName = u.Query.Get("server_name_indication")
	}
	t.name, t.hosts = u.String(), u.Hosts
	if u.Password != "" {
		t.password = s.WatchURL(u, parse, log)
	}

	heartbeat, heartbeatErr := number(u, "heartbeat", 10, math.MaxUint16)
	timeout, timeoutErr := number(u, "connection_timeout", 10_000, math.MaxInt32)
	channels, channelsErr := number(u, "channel_max", 0, math.MaxUint16)
	mechanism, mechanismErr := authentication(u, files.DSNCert != "")
	t.config.Heartbeat, t.connectTimeout = time.Duration(heartbeat)*time.Second, time.Duration(timeout)*time.Millisecond
	t.config.ChannelMax, t.config.SASL = uint16(channels), []amqp.Authentication{mechanism}
	return t, cmp.Or(heartbeatErr, timeoutErr, channelsErr, mechanismErr)
}

// number returns a parameter of the DSN, or the default if it is absent or 0.
func number(u *agent.URL, name string, byDefault, limit uint64) (uint64, error) {
	n, err := strconv.ParseUint(cmp.Or(u.Query.Get(name), "0"), 10, 64)
	if err != nil || n > limit {
		return 0, fmt.Errorf("the DSN's %s must be a whole number from 0 to %d", name, limit)
	}
	return cmp.Or(n, byDefault), nil
}

// authentication selects the SASL mechanism. A client certificate without a user implies EXTERNAL.
func authentication(u *agent.URL, hasCertificate bool) (amqp.Authentication, error) {
	anonymous := u.User+u.Password == ""
	switch mechanism := strings.ToUpper(u.Query.Get("auth_mechanism")); {
	case mechanism == "EXTERNAL" && !hasCertificate:
		return nil, errors.New("auth_mechanism=external needs a client certificate: set --dsn-cert and --dsn-key")
	case mechanism == "EXTERNAL", mechanism == "" && hasCertificate && anonymous:
		return &amqp.ExternalAuth{}, nil
	case mechanism != "" && mechanism != "PLAIN":
		return nil, errors.New("the DSN's auth_mechanism must be plain or external")
	case anonymous: // as RabbitMQ's clients do
		return &amqp.PlainAuth{Username: "guest", Password: "guest"}, nil
	}
	return &amqp.PlainAuth{Username: u.User, Password: u.Password}, nil
}
