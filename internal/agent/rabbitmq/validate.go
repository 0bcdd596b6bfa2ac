package rabbitmq

import (
	"cmp"
	"context"
	"errors"
	"time"

	lru "github.com/hashicorp/golang-lru/v2"
	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/assent-tx/assent/internal/agent/publish"
)

const (
	cacheLifetime   = 5 * time.Second
	maxDestinations = 4096 // in the cache

	// maxProbes limits the attempts to validate a message whose connection is lost meanwhile.
	maxProbes = 3
)

// Validate implements publish.Broker.
func (b *broker) Validate(ctx context.Context, op *operation) error {
	// A failed probe must not hide a refusal of a later message.
	var unavailable error
	for i := range op.Messages {
		err := b.validate(ctx, &op.Messages[i])
		if publish.IsRefusal(err) {
			return publish.AtMessage(i, err)
		}
		unavailable = cmp.Or(unavailable, err)
	}
	return unavailable
}

func (b *broker) validate(ctx context.Context, m *message) error {
	if _, err := encode(m, 0); err != nil { // needs no broker
		return err
	}
	for attempt := 1; ; attempt++ {
		conn, err := b.validating.connection(ctx)
		if err != nil {
			return err
		}
		p, err := encode(m, conn.Config.FrameSize)
		if err != nil || b.accepted.has(m.To, len(p.Body)) {
			return err
		}
		to := m.To
		err = refusalOf(conn.use(ctx, func(ch *channel) error { return b.probe(ctx, ch, to, p) }))
		if err == nil {
			b.accepted.add(to, len(p.Body))
		}
		// Another call's refusal can end the connection; see the package comment.
		if err == nil || publish.IsRefusal(err) || !conn.IsClosed() || attempt == maxProbes {
			return err
		}
	}
}

// probe publishes a message and rolls it back. The broker checks the exchange, the permissions and the size when
// it receives the message, but would deliver it only at the commit.
func (b *broker) probe(ctx context.Context, ch *channel, to destination, p amqp.Publishing) error {
	err := ch.PublishWithContext(ctx, to.Exchange, to.RoutingKey, false, false, p)
	if err == nil {
		err = ch.TxRollback()
	}
	if err != nil {
		return ch.cause(err)
	}
	if to.Exchange != "" || b.allowUnroutable {
		return nil
	}
	// AMQP does not show bindings, but those of the default exchange are the names of the queues.
	_, err = ch.QueueDeclarePassive(to.RoutingKey, false, false, false, false, nil)
	if e, ok := errors.AsType[*amqp.Error](err); ok && e.Server && (e.Code == amqp.AccessRefused || e.Code == amqp.ResourceLocked) {
		return nil // publishing needs no access to the queue itself
	}
	return err
}

// acceptedCache remembers the probes that passed. Refusals are never cached. The key includes the routing key,
// because topic permissions depend on it.
type acceptedCache struct {
	entries *lru.Cache[destination, acceptance]
}

type acceptance struct {
	bodyBytes int
	expires   time.Time
}

func newAcceptedCache() *acceptedCache {
	entries, _ := lru.New[destination, acceptance](maxDestinations) // fails only for a size below 1
	return &acceptedCache{entries}
}

// has reports whether a message of at least that size has passed recently.
func (c *acceptedCache) has(to destination, bodyBytes int) bool {
	a, ok := c.entries.Get(to)
	return ok && bodyBytes <= a.bodyBytes && time.Now().Before(a.expires)
}

func (c *acceptedCache) add(to destination, bodyBytes int) {
	c.entries.Add(to, acceptance{bodyBytes, time.Now().Add(cacheLifetime)})
}

func (c *acceptedCache) forget(to destination) { c.entries.Remove(to) }
