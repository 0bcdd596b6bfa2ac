package shop

import (
	"context"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/assent-tx/assent/internal/agent/publish"
	"github.com/assent-tx/assent/internal/testbed/localserver"
)

// natsBroker is the client of NATS. One stream has the events.
type natsBroker struct{ server string }

func configureNATS(_ context.Context, o localserver.Options) (*localserver.Server, error) {
	return localserver.NewNATS(o)
}

func connectNATS(address string) (client, error) { return natsBroker{address}, nil }

func (natsBroker) dsn(address string) string { return "nats://" + address }
func (natsBroker) close()                    {}

func (natsBroker) address(destination string, _ int) map[string]any {
	return map[string]any{"subject": destination}
}

// with calls f with a new connection.
func (b natsBroker) with(f func(jetstream.JetStream) error) error {
	conn, err := nats.Connect(b.dsn(b.server), nats.Timeout(time.Minute), nats.NoReconnect())
	if err != nil {
		return err
	}
	defer conn.Close()
	js, err := jetstream.New(conn, jetstream.WithDefaultTimeout(time.Minute))
	if err != nil {
		return err
	}
	return f(js)
}

func (b natsBroker) ping(ctx context.Context) error {
	return b.with(func(js jetstream.JetStream) error {
		_, err := js.AccountInfo(ctx)
		return err
	})
}

func (b natsBroker) create(ctx context.Context, _ int) error {
	return b.with(func(js jetstream.JetStream) error {
		// The duplicate window outlasts every outage, so the agent's promise allows no repeats.
		_, err := js.CreateStream(ctx, jetstream.StreamConfig{Name: Destination, Subjects: []string{Destination}, Duplicates: time.Hour})
		return err
	})
}

func (b natsBroker) consume(ctx context.Context) (messages []Message, err error) {
	err = b.with(func(js jetstream.JetStream) error {
		consumer, err := js.CreateConsumer(ctx, Destination,
			jetstream.ConsumerConfig{AckPolicy: jetstream.AckNonePolicy, MemoryStorage: true, InactiveThreshold: time.Minute})
		if err != nil {
			return err
		}
		stream, err := consumer.Messages()
		if err != nil {
			return err
		}
		defer stream.Stop()
		for range consumer.CachedInfo().NumPending {
			m, err := stream.Next(jetstream.NextContext(ctx))
			if err != nil {
				return err
			}
			messages = append(messages,
				Message{ID: m.Headers().Get(publish.HeaderMessageID), Token: m.Headers().Get(publish.HeaderToken), Body: string(m.Data())})
		}
		return nil
	})
	return messages, err
}
