package shop

import (
	"context"
	"crypto/rand"
	"errors"
	"slices"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/assent-tx/assent/internal/agent/publish"
	"github.com/assent-tx/assent/internal/testbed/localserver"
)

// rabbitBroker is the client of RabbitMQ. One exchange sends the events to one quorum queue.
type rabbitBroker struct {
	server   string
	received []Message // consuming removes them from the queue
}

func configureRabbitMQ(_ context.Context, o localserver.Options) (*localserver.Server, error) {
	r, err := localserver.NewRabbitMQ(o)
	if err != nil {
		return nil, err
	}
	return r.Server, nil
}

func connectRabbitMQ(address string) (client, error) { return &rabbitBroker{server: address}, nil }

func (*rabbitBroker) dsn(address string) string { return "amqp://guest:guest@" + address + "/%2F" }
func (*rabbitBroker) close()                    {}

func (*rabbitBroker) address(destination string, customer int) map[string]any {
	return map[string]any{"exchange": destination, "routing_key": customerKey(customer)}
}

// with calls f with a channel on a new connection, which is closed early if ctx is done.
func (b *rabbitBroker) with(ctx context.Context, f func(*amqp.Channel) error) error {
	conn, err := amqp.Dial(b.dsn(b.server) + "?heartbeat=120")
	if err != nil {
		return err
	}
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { _ = conn.Close() })()
	ch, err := conn.Channel()
	if err != nil {
		return err
	}
	return f(ch)
}

func (b *rabbitBroker) ping(ctx context.Context) error {
	return b.with(ctx, func(*amqp.Channel) error { return nil })
}

func (b *rabbitBroker) create(ctx context.Context, _ int) error {
	return b.with(ctx, func(ch *amqp.Channel) error {
		_, err := ch.QueueDeclare(Destination, true, false, false, false, amqp.Table{amqp.QueueTypeArg: amqp.QueueTypeQuorum})
		if err == nil {
			err = ch.ExchangeDeclare(Destination, amqp.ExchangeFanout, true, false, false, false, nil)
		}
		if err == nil {
			err = ch.QueueBind(Destination, "", Destination, false, nil)
		}
		return err
	})
}

// consume appends a marker to the queue and reads up to it, because a queue's length is only an estimate.
func (b *rabbitBroker) consume(ctx context.Context) ([]Message, error) {
	const markerType = "end"
	marker := rand.Text()
	err := b.with(ctx, func(ch *amqp.Channel) error {
		deliveries, err := ch.Consume(Destination, "", true, false, false, false, nil)
		if err != nil {
			return err
		}
		if err := ch.PublishWithContext(ctx, Destination, "", false, false, amqp.Publishing{Type: markerType, MessageId: marker}); err != nil {
			return err
		}
		for d := range deliveries {
			token, _ := d.Headers[publish.HeaderToken].(string) // the audit reports an empty one
			switch {
			case d.MessageId == marker:
				return nil
			case d.Type != markerType: // a crash may bring an earlier marker back
				b.received = append(b.received, Message{ID: d.MessageId, Token: token, Body: string(d.Body)})
			}
		}
		return errors.Join(errors.New("the consumer was disconnected"), ctx.Err())
	})
	return slices.Clone(b.received), err
}
