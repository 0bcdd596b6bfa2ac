package bench

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
	amqp "github.com/rabbitmq/amqp091-go"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/assent-tx/assent/internal/agent"
)

// A broker is one topic, stream or queue that exists for a single run.
type broker interface {
	agentFlags() []string
	// destination returns the JSON fields that address a message in the agent's payload.
	destination(key string) string
	// publish sends the relay's batch in order, without waiting between messages, and returns when the broker has
	// acknowledged all of them.
	publish(ctx context.Context, batch []outboxRow) error
	// consume passes on each message in order, until ctx is done or an error occurs.
	consume(ctx context.Context, receive func(value []byte)) error
	// remove deletes what the run has created, and disconnects.
	remove(ctx context.Context) error
}

// brokerKinds connects to a broker and creates the destination with the given name, for each kind of agent.
var brokerKinds = map[string]func(ctx context.Context, dsn, name string) (broker, error){
	"kafka":    openKafka,
	"nats":     openNATS,
	"rabbitmq": openRabbitMQ,
}

// IsQueue reports whether an agent is measured by RunQueue rather than by Run.
func IsQueue(kind string) bool { return brokerKinds[kind] != nil }

// plainURL parses a DSN without parameters. The benchmark's own clients would ignore them.
func plainURL(dsn, defaultPort string, schemes ...string) (*agent.URL, error) {
	u, err := agent.ParseURL(agent.CleanDSN(dsn), defaultPort, schemes...)
	if err == nil && len(u.Query) > 0 {
		return nil, errors.New("the URL has parameters, which the benchmark does not support: remove them")
	}
	return u, err
}

const kafkaPartitions = 4

type kafkaBroker struct {
	client *kgo.Client
	seeds  kgo.Opt
	topic  string
}

func openKafka(ctx context.Context, dsn, name string) (broker, error) {
	u, err := plainURL(dsn, "9092", "kafka")
	if err != nil {
		return nil, err
	}
	k := &kafkaBroker{seeds: kgo.SeedBrokers(u.Hosts...), topic: name}
	// The relay's producer is idempotent and waits for all replicas, as by default, but uses no transactions. It
	// does not linger, because it is given whole batches.
	if k.client, err = kgo.NewClient(k.seeds, kgo.DisableClientMetrics(), kgo.ProducerLinger(0)); err != nil {
		return nil, err
	}
	if _, err := kadm.NewClient(k.client).CreateTopic(ctx, kafkaPartitions, -1, nil, name); err != nil {
		k.client.Close()
		return nil, fmt.Errorf("create the topic %s: %w", name, err)
	}
	return k, nil
}

func (k *kafkaBroker) markerTopic() string  { return k.topic + "-markers" }
func (k *kafkaBroker) agentFlags() []string { return []string{"--marker-topic", k.markerTopic()} }

func (k *kafkaBroker) destination(key string) string {
	return `"topic":"` + k.topic + `","key":"` + key + `"`
}

func (k *kafkaBroker) publish(ctx context.Context, batch []outboxRow) error {
	records := make([]*kgo.Record, len(batch))
	for i, row := range batch {
		records[i] = &kgo.Record{
			Topic:   k.topic,
			Key:     []byte(row.Key),
			Value:   row.Value,
			Headers: []kgo.RecordHeader{{Key: "Message-Id", Value: []byte(row.messageID())}},
		}
	}
	return k.client.ProduceSync(ctx, records...).FirstErr()
}

func (k *kafkaBroker) consume(ctx context.Context, receive func([]byte)) error {
	consumer, err := kgo.NewClient(k.seeds, kgo.DisableClientMetrics(), kgo.ConsumeTopics(k.topic),
		kgo.FetchIsolationLevel(kgo.ReadCommitted()),
		kgo.MetadataMinAge(100*time.Millisecond)) // the topic is new
	if err != nil {
		return err
	}
	defer consumer.Close()
	for {
		fetches := consumer.PollFetches(ctx)
		if err := fetches.Err(); err != nil {
			return err
		}
		fetches.EachRecord(func(r *kgo.Record) { receive(r.Value) })
	}
}

func (k *kafkaBroker) remove(ctx context.Context) error {
	defer k.client.Close()
	deleted, err := kadm.NewClient(k.client).DeleteTopics(ctx, k.topic, k.markerTopic())
	for _, topic := range deleted.Sorted() {
		if !errors.Is(topic.Err, kerr.UnknownTopicOrPartition) { // the agent may not have started
			err = errors.Join(err, topic.Err)
		}
	}
	return err
}

type natsBroker struct {
	js     jetstream.JetStream
	stream string
}

func openNATS(ctx context.Context, dsn, name string) (broker, error) {
	u, err := plainURL(dsn, "4222", "nats")
	if err != nil {
		return nil, err
	}
	login := nats.UserInfo(u.User, u.Password)
	if u.Password == "" {
		login = nats.Token(u.User)
	}
	conn, err := nats.Connect(strings.Join(u.Hosts, ","), login)
	if err != nil {
		return nil, err
	}
	js, err := jetstream.New(conn, jetstream.WithPublishAsyncTimeout(stallTimeout))
	if err == nil {
		_, err = js.CreateStream(ctx, jetstream.StreamConfig{Name: name, Subjects: []string{name}, Storage: jetstream.FileStorage})
	}
	if err != nil {
		conn.Close()
		return nil, fmt.Errorf("create the stream %s: %w", name, err)
	}
	return &natsBroker{js, name}, nil
}

func (*natsBroker) agentFlags() []string        { return nil }
func (n *natsBroker) destination(string) string { return `"subject":"` + n.stream + `"` }

func (n *natsBroker) publish(ctx context.Context, batch []outboxRow) error {
	acks := make([]jetstream.PubAckFuture, len(batch))
	for i, row := range batch {
		var err error
		if acks[i], err = n.js.PublishAsync(n.stream, row.Value, jetstream.WithMsgID(row.messageID())); err != nil {
			return err
		}
	}
	for _, ack := range acks {
		select {
		case <-ack.Ok():
		case err := <-ack.Err():
			return err
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	return nil
}

func (n *natsBroker) consume(ctx context.Context, receive func([]byte)) error {
	consumer, err := n.js.OrderedConsumer(ctx, n.stream, jetstream.OrderedConsumerConfig{})
	if err != nil {
		return err
	}
	consuming, err := consumer.Consume(func(m jetstream.Msg) { receive(m.Data()) })
	if err != nil {
		return err
	}
	defer consuming.Stop()
	<-ctx.Done()
	return ctx.Err()
}

func (n *natsBroker) remove(ctx context.Context) error {
	defer n.js.Conn().Close()
	return n.js.DeleteStream(ctx, n.stream)
}

// rabbitBroker is a quorum queue, addressed through the default exchange.
type rabbitBroker struct {
	url, queue string
	conn       *amqp.Connection
	channel    *amqp.Channel // in confirm mode
}

func openRabbitMQ(_ context.Context, dsn, name string) (broker, error) {
	u, err := plainURL(dsn, "5672", "amqp")
	if err != nil {
		return nil, err
	}
	r := &rabbitBroker{url: agent.CleanDSN(dsn), queue: name}
	if _, err := amqp.ParseURI(r.url); err != nil || len(u.Hosts) > 1 { // the error may contain the password
		return nil, errors.New("the DSN is not valid: use amqp://user:password@host:5672/vhost, with one host")
	}
	if r.conn, err = amqp.Dial(r.url); err != nil {
		return nil, err
	}
	if r.channel, err = r.conn.Channel(); err == nil {
		err = r.channel.Confirm(false)
	}
	if err == nil {
		_, err = r.channel.QueueDeclare(name, true, false, false, false, amqp.Table{amqp.QueueTypeArg: amqp.QueueTypeQuorum})
	}
	if err != nil {
		_ = r.conn.Close()
		return nil, fmt.Errorf("declare the queue %s: %w", name, err)
	}
	return r, nil
}

func (*rabbitBroker) agentFlags() []string { return nil }

func (r *rabbitBroker) destination(string) string {
	return `"exchange":"","routing_key":"` + r.queue + `"`
}

func (r *rabbitBroker) publish(ctx context.Context, batch []outboxRow) error {
	confirms := make([]*amqp.DeferredConfirmation, len(batch))
	for i, row := range batch {
		var err error
		message := amqp.Publishing{DeliveryMode: amqp.Persistent, MessageId: row.messageID(), Body: row.Value}
		if confirms[i], err = r.channel.PublishWithDeferredConfirmWithContext(ctx, "", r.queue, false, false, message); err != nil {
			return err
		}
	}
	for _, confirm := range confirms {
		acked, err := confirm.WaitContext(ctx)
		if err != nil {
			return err
		}
		if !acked {
			return errors.New("the broker rejected a message")
		}
	}
	return nil
}

// consume has its own connection, so that flow control of the relay does not slow it down.
func (r *rabbitBroker) consume(ctx context.Context, receive func([]byte)) error {
	conn, err := amqp.Dial(r.url)
	if err != nil {
		return err
	}
	defer conn.Close()
	channel, err := conn.Channel()
	if err != nil {
		return err
	}
	deliveries, err := channel.ConsumeWithContext(ctx, r.queue, "", true, false, false, false, nil)
	if err != nil {
		return err
	}
	for d := range deliveries {
		receive(d.Body)
	}
	return errors.New("the broker closed the channel")
}

func (r *rabbitBroker) remove(context.Context) error {
	_, err := r.channel.QueueDelete(r.queue, false, false, false)
	return errors.Join(err, r.conn.Close())
}
