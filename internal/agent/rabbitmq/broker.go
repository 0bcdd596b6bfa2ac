package rabbitmq

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"strings"
	"sync/atomic"

	"github.com/prometheus/client_golang/prometheus"
	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/assent-tx/assent/internal/agent"
	"github.com/assent-tx/assent/internal/agent/publish"
)

// defaultMaxChannels applies if the agent sets no limit on concurrent calls.
const defaultMaxChannels = 64

// broker implements publish.Broker.
type broker struct {
	publishing      *client // its channels are in confirm mode
	validating      *client // its channels are in transaction mode, and never commit
	allowUnroutable bool
	sequencer       *publish.Sequencer[destination]
	failing         *failingRoutes
	checked         *checked
	discarded       prometheus.Counter
}

func open(ctx context.Context, t *target, allowUnroutable bool, env *agent.Environment) (*broker, error) {
	newClient := func(purpose string, setUp func(*amqp.Channel) error) *client {
		return &client{
			target: t, name: "assent agent " + env.Service + ": " + purpose, setUp: setUp,
			maxChannels: cmp.Or(env.MaxInFlight, defaultMaxChannels), log: env.Logger.With("service", env.Service),
		}
	}
	b := &broker{
		publishing:      newClient("publish", func(ch *amqp.Channel) error { return ch.Confirm(false) }),
		validating:      newClient("validate", (*amqp.Channel).Tx),
		allowUnroutable: allowUnroutable, sequencer: publish.NewSequencer[destination](), failing: newFailingRoutes(), checked: newChecked(),
		discarded: prometheus.NewCounter(prometheus.CounterOpts{
			Name: "assent_agent_rabbitmq_unroutable_discarded_total",
			Help: "Messages that reached no queue and were discarded because they are not mandatory.",
		}),
	}
	err := b.publishing.start(ctx)
	if errors.Is(err, amqp.ErrCredentials) {
		// The library also reports ErrCredentials if the connection is lost during authentication, so try once more.
		err = b.publishing.start(ctx)
	}
	if err != nil {
		return nil, startError(t, err)
	}
	b.validating.id = b.ID()
	if b.ID() == "" || b.ID() == publish.Unidentified {
		b.publishing.log.Warn("cannot identify the broker, so an agent for another one may not be rejected; " +
			"give the user all permissions for names that start with " + idExchange)
	}
	if err := b.validating.start(ctx); err != nil {
		b.publishing.close()
		return nil, &agent.UnreachableError{Err: fmt.Errorf("RabbitMQ at %s: the agent's second connection: %w", t.name, err)}
	}
	return b, nil
}

// startError explains a failure at startup. It is an UnreachableError unless a setting must change.
func startError(t *target, err error) error {
	var closed *amqp.Error
	var certificate *tls.CertificateVerificationError
	var plaintext tls.RecordHeaderError
	err = fmt.Errorf("RabbitMQ at %s: %w", t.name, err)
	switch {
	case errors.Is(err, amqp.ErrCredentials):
		return fmt.Errorf("%w: check the DSN's user and password, or the name in the client certificate", err)
	case errors.Is(err, amqp.ErrSASL):
		return fmt.Errorf("%w: the server does not offer %s; enable it in auth_mechanisms, or change the DSN's auth_mechanism",
			err, t.config.SASL[0].Mechanism())
	case errors.As(err, &closed) && closed.Code == amqp.NotAllowed && !strings.Contains(closed.Reason, "limit") &&
		!strings.Contains(closed.Reason, " returned an error"):
		return fmt.Errorf("%w: the DSN's path must be a virtual host in which the user has permissions", err)
	case errors.As(err, &certificate), errors.As(err, &plaintext), strings.Contains(err.Error(), "remote error: tls:"):
		return fmt.Errorf("%w: check the DSN's scheme, host and port, --dsn-ca and --dsn-cert", err)
	}
	return &agent.UnreachableError{Err: err}
}

func (b *broker) metrics() []prometheus.Collector {
	return []prometheus.Collector{
		b.discarded,
		publish.ConnectedGauge(func() bool { return b.publishing.current() != nil }),
		prometheus.NewGaugeFunc(prometheus.GaugeOpts{
			Name: "assent_agent_rabbitmq_blocked", Help: "1 while a resource alarm in RabbitMQ blocks the agent's messages, and 0 otherwise.",
		}, func() float64 {
			if conn := b.publishing.current(); conn != nil && conn.blockage() != nil {
				return 1
			}
			return 0
		}),
	}
}

// ID implements publish.Broker.
func (b *broker) ID() string { return b.publishing.id }

// isMandatory reports whether a message that reaches no queue must stay in the outbox.
func (b *broker) isMandatory(to destination) bool {
	if to.Mandatory != nil {
		return *to.Mandatory
	}
	return !b.allowUnroutable
}

// Publish implements publish.Broker.
func (b *broker) Publish(ctx context.Context, op *operation) error {
	return b.sequencer.Publish(op, func(m *message) error { return b.publish(ctx, m) })
}

// publish stores one message, unless it must wait for a probe of its route.
func (b *broker) publish(ctx context.Context, m *message) error {
	conn, err := b.publishing.connection(ctx)
	if err != nil {
		return err
	}
	p, err := encode(m, conn.Config.FrameSize)
	if err != nil {
		return err
	}
	if err := conn.blockage(); err != nil { // check this first: it says more than the error of a failing route
		return err
	}
	a, err := b.failing.admit(m)
	if err != nil {
		return err
	}
	if a.hurried {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, shortWait)
		defer cancel()
	}
	to := m.To
	var sent atomic.Bool
	err = refusalOf(conn.use(ctx, func(ch *channel) error {
		sent.Store(ctx.Err() == nil)
		err := b.store(ctx, ch, to, p)
		if err == nil {
			a.answer()
		}
		return err
	}))
	v := inconclusive
	switch refusal, refused := errors.AsType[*publish.RefusalError](err); {
	case refused:
		b.checked.forget(to, refusal.Cause)
		a.answer()
	case errors.Is(err, errRejected):
		v = rejected
	case errors.Is(err, errNoResponse) && sent.Load() && !conn.abandoned(): // a reconnect loses the confirms of healthy queues too
		v = silent
	}
	a.end(v)
	return err
}

var errRejected = errors.New("rejected the message: it is full or unavailable")

func (ch *channel) send(ctx context.Context, to destination, p amqp.Publishing) (*amqp.DeferredConfirmation, error) {
	const mandatory, immediate = true, false // always mandatory, so that discarded messages can be counted
	return ch.PublishWithDeferredConfirmWithContext(ctx, to.Exchange, to.RoutingKey, mandatory, immediate, p)
}

// store publishes one message and waits for its confirm, even after ctx is done. A late confirm shows that the queue works,
// and the broker would not close the channel any sooner.
func (b *broker) store(ctx context.Context, ch *channel, to destination, p amqp.Publishing) error {
	confirm, err := ch.send(ctx, to, p)
	if err != nil {
		return ch.cause(err)
	}
	acked := confirm.Wait()
	if !acked && ch.IsClosed() { // when a channel closes, the library reports a nack for each unconfirmed message
		return ch.cause(amqp.ErrClosed)
	}
	if !acked {
		return fmt.Errorf("a queue for exchange %q and routing key %q %w", to.Exchange, to.RoutingKey, errRejected)
	}
	// The broker confirms an unroutable message too. It sends the return first, and the library dispatches frames
	// in order, so a return is in the buffer by now.
	select {
	case _, returned := <-ch.returns:
		if returned && b.isMandatory(to) {
			return publish.Refuse(publish.NoDestination, "exchange %q routes the key %q to no queue: bind one, or drop the message; "+
				"one with \"mandatory\":false, the default with --allow-unroutable, would be discarded", to.Exchange, to.RoutingKey)
		}
		if returned {
			b.discarded.Inc()
		}
	default:
	}
	return nil
}

// Close implements publish.Broker.
func (b *broker) Close() {
	b.publishing.close()
	b.validating.close()
}

// Ping implements publish.Broker.
func (b *broker) Ping(ctx context.Context) error {
	_, err := b.publishing.connection(ctx)
	return err
}
