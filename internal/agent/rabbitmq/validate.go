package rabbitmq

import (
	"cmp"
	"context"
	"errors"
	"strings"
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
	// minProbeBytes lets one probe cover the messages of most applications.
	minProbeBytes = 16 << 10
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
	for attempt := 1; ; attempt++ {
		conn, err := b.validating.connection(ctx)
		if err != nil {
			return err
		}
		if _, err := encode(m, conn.Config.FrameSize); err != nil {
			return err
		}
		if err = b.checkExists(ctx, conn, m.To); err == nil {
			err = b.checkAccepts(ctx, conn, m.To, len(m.Value))
		}
		// Another call's refusal can end the connection; see the package comment.
		if err == nil || publish.IsRefusal(err) || !conn.IsClosed() || attempt == maxProbes {
			return err
		}
	}
}

// checkExists checks that the exchange exists. AMQP does not show bindings, so they cannot be checked. The
// exception is the default exchange, which routes by queue name: for a mandatory message to that exchange,
// checkExists looks up the queue.
func (b *broker) checkExists(ctx context.Context, conn *connection, to destination) error {
	r := resourceOf(to)
	if at, ok := b.checked.found.Get(r); ok && time.Since(at) < cacheLifetime || r.queue != "" && !b.isMandatory(to) {
		return nil
	}
	err := conn.use(ctx, func(ch *channel) error {
		if r.queue == "" {
			return ch.ExchangeDeclarePassive(r.exchange, amqp.ExchangeDirect, false, false, false, false, nil)
		}
		_, err := ch.QueueDeclarePassive(r.queue, false, false, false, false, nil)
		return err
	})
	// Publishing may be allowed although the lookup is not.
	if e, ok := errors.AsType[*amqp.Error](err); err == nil ||
		ok && e.Server && (e.Code == amqp.AccessRefused || e.Code == amqp.ResourceLocked) {
		b.checked.found.Add(r, time.Now())
		return nil
	}
	return refusalOf(err)
}

// checkAccepts checks that the user may publish a body of that size to the exchange. The broker logs an error for each
// probe, so probes are kept rare. They run one at a time, each tries a larger size than needed, and a success is cached
// until a message is refused.
func (b *broker) checkAccepts(ctx context.Context, conn *connection, to destination, size int) (err error) {
	known := func() bool {
		largest, ok := b.checked.accepted.Get(to.Exchange)
		return ok && size <= largest
	}
	if known() {
		return nil
	}
	select {
	case b.checked.probing <- struct{}{}:
		defer func() { <-b.checked.probing }()
	case <-ctx.Done():
		return conn.timeout(ctx)
	}
	if known() {
		return nil
	}
	for _, size := range []int{max(size+size/2, minProbeBytes), size} {
		err = conn.use(ctx, func(ch *channel) error { return ch.probe(ctx, to, size) })
		if e, ok := errors.AsType[*amqp.Error](err); ok && strings.Contains(e.Reason, " - invalid expiration ") {
			b.checked.accepted.Add(to.Exchange, size)
			return nil
		}
		err = refusalOf(err)
		if refusal, ok := errors.AsType[*publish.RefusalError](err); !ok || refusal.Cause != publish.TooLarge {
			break
		}
	}
	return err
}

// probe sends a blank message with an invalid expiration, and returns the error with which the broker rejects it. The
// broker checks the size, the write permission and the exchange before the expiration, and routes a message only after
// the expiration has passed its check.
//
// Publishing a valid message and rolling it back would not be safe. The broker routes such a message at once, and the
// exchanges of some plugins store what they route.
func (ch *channel) probe(ctx context.Context, to destination, size int) error {
	p := amqp.Publishing{Expiration: "assent-permission-check", Body: make([]byte, size)}
	if err := ch.PublishWithContext(ctx, to.Exchange, to.RoutingKey, false, false, p); err != nil {
		return ch.cause(err)
	}
	select {
	case reason := <-ch.closes:
		return cmp.Or(reason, amqp.ErrClosed)
	case <-ctx.Done():
		return ctx.Err()
	}
}

// resource is an exchange or a queue.
type resource struct{ exchange, queue string }

func resourceOf(to destination) resource {
	if to.Exchange == "" {
		return resource{queue: to.RoutingKey}
	}
	return resource{exchange: to.Exchange}
}

// checked remembers the checks that passed. Refusals are never cached.
type checked struct {
	found    *lru.Cache[resource, time.Time]
	accepted *lru.Cache[string, int] // the largest body, by exchange
	probing  chan struct{}           // full while a probe runs
}

func newChecked() *checked {
	found, _ := lru.New[resource, time.Time](maxDestinations) // fails only for a size below 1
	accepted, _ := lru.New[string, int](maxDestinations)
	return &checked{found, accepted, make(chan struct{}, 1)}
}

// forget discards the checks that a refusal of a published message contradicts.
func (c *checked) forget(to destination, cause publish.Cause) {
	if cause == publish.NoDestination {
		c.found.Remove(resourceOf(to))
	} else {
		c.accepted.Remove(to.Exchange)
	}
}
