package kafka

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"golang.org/x/sync/errgroup"
	"golang.org/x/time/rate"

	"github.com/assent-tx/assent/internal/agent"
	"github.com/assent-tx/assent/internal/agent/publish"
	"github.com/assent-tx/assent/participant"
)

// forgetInterval is the minimum time between rounds of deleting markers.
const forgetInterval = 10 * time.Second

// Open implements agent.Opener.
func (s *Settings) Open(ctx context.Context, env *agent.Environment) (agent.Backend, error) {
	b, err := s.open(ctx, env)
	if err != nil {
		return nil, err
	}
	p, err := publish.New(b, env, b.collectors()...)
	if err != nil {
		return nil, err
	}
	return p, nil
}

func (s *Settings) open(ctx context.Context, env *agent.Environment) (*broker, error) {
	t, err := s.parse()
	if err != nil {
		return nil, err
	}
	marker := cmp.Or(s.MarkerTopic, "assent-"+env.Service)
	if err := checkTopicName(marker); err != nil {
		return nil, fmt.Errorf("set --marker-topic: %w", err)
	}
	log := env.Logger.With("service", env.Service)
	options, err := s.options(t, log)
	if err != nil {
		return nil, err
	}
	client, err := kgo.NewClient(options...)
	if err != nil {
		return nil, t.Redact(err)
	}
	b := &broker{suspects: newSuspects(), shared: &shared{
		options: options, topics: newTopics(client, marker, log), metrics: newMetrics(),
		log: log, fencedWarning: rate.Sometimes{Interval: time.Minute}, markersWarning: rate.Sometimes{Interval: time.Hour},
	}}
	if err := b.start(ctx, cmp.Or(s.forgetInterval, forgetInterval)); err != nil {
		client.Close()
		return nil, t.Redact(explain(err, t))
	}
	return b, nil
}

// start opens a session in every lane. That completes the transactions of an agent that has crashed, and
// reveals missing permissions before the agent registers.
func (b *broker) start(ctx context.Context, forgetEvery time.Duration) error {
	if err := b.topics.openMarkerTopic(ctx); err != nil {
		return err
	}
	var opened errgroup.Group
	for i := range b.lanes {
		b.lanes[i] = newLane(b.shared, int32(i))
		opened.Go(func() (err error) {
			for range maxAttempts {
				if err = b.lanes[i].openSession(ctx); err == nil || !isTransient(err) {
					break
				}
			}
			return err
		})
	}
	err := opened.Wait()
	if err == nil {
		b.fence, err = participant.NewFence(ctx, b, participant.FenceConfig{ForgetInterval: forgetEvery, Logger: b.log})
	}
	if err != nil {
		for _, l := range b.lanes {
			l.closeSession()
		}
		return err
	}
	ctx, b.stop = context.WithCancel(context.WithoutCancel(ctx))
	for _, l := range b.lanes {
		go l.run(ctx)
	}
	return nil
}

// isTransient reports whether Kafka has responded with an error that usually passes within moments.
func isTransient(err error) bool { return kerr.IsRetriable(err) || isFenced(err) }

// explain adds a hint to an error at startup, and marks it as retryable unless it needs an operator.
func explain(err error, t *target) error {
	err = fmt.Errorf("%s: %w", t.URL, err)
	_, misconfigured := errors.AsType[configError](err)
	_, untrusted := errors.AsType[*tls.CertificateVerificationError](err)
	switch {
	case misconfigured:
		return err
	case untrusted:
		return fmt.Errorf("%w; name the broker's CA with --dsn-ca", err)
	case errors.Is(err, kerr.SaslAuthenticationFailed), errors.Is(err, kerr.UnsupportedSaslMechanism), errors.Is(err, kerr.IllegalSaslState):
		return fmt.Errorf("%w; check the DSN's user, password and sasl", err)
	}
	// A listener that expects TLS or SASL just closes the connection, like a broker that is restarting.
	return &agent.UnreachableError{Err: fmt.Errorf("%w; if the broker is running, check that the DSN's tls and sasl match its listener, and that its advertised.listeners are reachable", err)}
}
