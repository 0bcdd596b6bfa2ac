package kafka

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"regexp"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl"
	"github.com/twmb/franz-go/pkg/sasl/plain"
	"github.com/twmb/franz-go/pkg/sasl/scram"

	"github.com/assent-tx/assent/internal/agent"
	"github.com/assent-tx/assent/internal/protocol/backoff"
)

// Kind describes the command `assent agent kafka`.
func Kind() agent.Kind {
	return agent.Kind{
		Name: "kafka", Help: "Run an agent that publishes messages to Apache Kafka after the commit.",
		ActionsOnly: true, DSNExample: "kafka://user:password@host1:9092,host2:9092?sasl=scram-sha-512&tls=true",
		Detail: `Registers the action "publish", which sends messages to Kafka if, and only if, the
transaction commits. Consumers with isolation.level=read_committed get them exactly once.

  assent agent kafka --service events --dsn kafka://127.0.0.1:9092

An operation's payload is {"messages":[{"topic":"orders","key":"17","value":{"paid":true}}]}.
A missing topic, an oversized message or a missing permission aborts the transaction.

The agent records what it has published in a compacted topic, which it creates. It
creates no other topics. See docs/guides/kafka.md for details.`,
		Settings: func() agent.Opener { return &Settings{} },
		// A call lasts for a whole Kafka transaction, so this limit decides how many operations can share a
		// Kafka transaction.
		MaxInFlight: 512,
	}
}

// Settings holds the Kafka-specific settings of an agent.
type Settings struct {
	agent.Connection

	MarkerTopic   string `placeholder:"NAME" help:"Compacted topic in which the agent records what it has published; also the prefix of its transactional ids (default: assent-SERVICE)."`
	AllowJSONNull bool   `name:"allow-json-null" help:"Store the JSON value null as text in compacted topics too, instead of refusing it as a mistaken tombstone."`
	Partitioner   string `placeholder:"CLIENT" help:"Map keys to the same partitions as this client does by default: java, librdkafka or sarama. Changing it moves keys (default: java)."`

	// Set by tests.
	clientOptions  []kgo.Opt
	forgetInterval time.Duration
}

// Validate implements agent.Opener.
func (s *Settings) Validate() error {
	if s.MarkerTopic != "" {
		if err := checkTopicName(s.MarkerTopic); err != nil {
			return fmt.Errorf("--marker-topic: %w", err)
		}
	}
	if partitioners[s.Partitioner] == nil {
		return fmt.Errorf("--partitioner is %.64q: use java, librdkafka or sarama", s.Partitioner)
	}
	_, err := s.parse(nil)
	return err
}

// target is a parsed DSN.
type target struct {
	*agent.URL
	tls  bool
	sasl sasl.Mechanism // nil without authentication
}

// bootstrapServers matches a list of host:port, as Kafka's own clients take it. The port is required, so that a
// misplaced password is not looked up as a host.
var bootstrapServers = regexp.MustCompile(`^(?:bootstrap[.-]servers\s*=\s*)?((?:(?:[\w.-]+|\[[^]]+\]):\d+(?:\s*,\s*)?)+(?:\?.*)?)$`)

func (s *Settings) parseDSN() (*agent.URL, error) {
	dsn, err := s.ReadDSN()
	if err != nil {
		return nil, err
	}
	return agent.ParseURL(bootstrapServers.ReplaceAllString(agent.CleanDSN(dsn), "kafka://$1"), "9092", "kafka")
}

// parse returns the DSN's target. log may be nil.
func (s *Settings) parse(log *slog.Logger) (*target, error) {
	u, err := s.parseDSN()
	if err != nil {
		return nil, err
	}
	if err := u.CheckQuery("sasl", "tls"); err != nil {
		return nil, err
	}
	if u.Path != "" {
		return nil, errors.New("the DSN has a path: remove it, because each message names its topic")
	}
	t := &target{URL: u, tls: s.UsesTLS()}
	switch strings.ToLower(u.Query.Get("tls")) {
	case "":
		t.tls = t.tls || u.Query.Has("tls")
	case "true", "1", "yes", "on":
		t.tls = true
	case "false", "0", "no", "off":
		if t.tls {
			return nil, errors.New("the DSN has tls=false, but --dsn-ca or --dsn-cert is set: remove one of them")
		}
	default:
		return nil, errors.New("the DSN's tls must be true or false")
	}
	const mechanisms = "sasl=scram-sha-512, sasl=scram-sha-256 or sasl=plain"
	password := s.WatchURL(u, s.parseDSN, log)
	scramAuth := func(context.Context) (scram.Auth, error) {
		return scram.Auth{User: u.User, Pass: password.Fresh()}, nil
	}
	switch strings.ReplaceAll(strings.ToLower(u.Query.Get("sasl")), "_", "-") {
	case "":
		if u.User != "" || u.Password != "" {
			return nil, errors.New("the DSN has a user but no mechanism: add " + mechanisms)
		}
		return t, nil
	case "plain":
		t.sasl = plain.Plain(func(context.Context) (plain.Auth, error) {
			return plain.Auth{User: u.User, Pass: password.Fresh()}, nil
		})
	case "scram-sha-256":
		t.sasl = scram.Sha256(scramAuth)
	case "scram-sha-512":
		t.sasl = scram.Sha512(scramAuth)
	default:
		return nil, errors.New("the DSN's SASL mechanism is not supported: use " + mechanisms)
	}
	if u.User == "" || u.Password == "" {
		return nil, errors.New("SASL needs a user and a password: use kafka://user:password@host:port")
	}
	return t, nil
}

// options returns the options that all of the agent's clients share.
func (s *Settings) options(t *target, log *slog.Logger) ([]kgo.Opt, error) {
	opts := []kgo.Opt{
		kgo.SeedBrokers(t.Hosts...), kgo.ClientID("assent"), kgo.DisableClientMetrics(),
		// Fail within a call's timeout. The lanes and the coordinator do the long-term retrying.
		kgo.DialTimeout(3 * time.Second), kgo.RequestRetries(4), kgo.MetadataMinAge(100 * time.Millisecond),
		kgo.RetryBackoffFn(func(failures int) time.Duration { return retryDelay(failures, time.Second) }),
	}
	if t.tls {
		config, err := s.TLS(log)
		if err != nil {
			return nil, err
		}
		opts = append(opts, kgo.DialTLSConfig(config))
	}
	if t.sasl != nil {
		if t.sasl.Name() == "PLAIN" && !t.tls {
			log.Warn("SASL PLAIN without TLS sends the password unencrypted: add tls=true to the DSN")
		}
		opts = append(opts, kgo.SASL(t.sasl))
	}
	return append(opts, s.clientOptions...), nil
}

// retryDelay returns a random delay that grows with the number of consecutive failures, up to limit.
func retryDelay(failures int, limit time.Duration) time.Duration {
	return backoff.Jitter(backoff.Of(25*time.Millisecond, limit).After(failures), rand.Uint64())
}
