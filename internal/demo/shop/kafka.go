package shop

import (
	"context"
	"errors"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/assent-tx/assent/internal/agent/publish"
	"github.com/assent-tx/assent/internal/testbed/localserver"
)

const kafkaPartitions = 3

// kafkaBroker is the client of Kafka. One topic has the events, keyed by customer.
type kafkaBroker struct{ server string }

func configureKafka(_ context.Context, o localserver.Options) (*localserver.Server, error) {
	k, err := localserver.NewKafka(o)
	if err != nil {
		return nil, err
	}
	return k.Server, nil
}

func connectKafka(address string) (client, error) { return kafkaBroker{address}, nil }

func (kafkaBroker) dsn(address string) string { return "kafka://" + address }
func (kafkaBroker) close()                    {}

func (kafkaBroker) address(destination string, customer int) map[string]any {
	return map[string]any{"topic": destination, "key": customerKey(customer)}
}

// with calls f with a new client.
func (b kafkaBroker) with(f func(*kgo.Client) error, options ...kgo.Opt) error {
	c, err := kgo.NewClient(append(options, kgo.SeedBrokers(b.server), kgo.DisableClientMetrics(), kgo.MetadataMinAge(50*time.Millisecond))...)
	if err != nil {
		return err
	}
	defer c.Close()
	return f(c)
}

func (b kafkaBroker) ping(ctx context.Context) error {
	return b.with(func(c *kgo.Client) error {
		m, err := kadm.NewClient(c).BrokerMetadata(ctx)
		if err == nil && len(m.Brokers) == 0 {
			return errors.New("the broker has not registered yet")
		}
		return err
	}, kgo.RequestRetries(0))
}

func (b kafkaBroker) create(ctx context.Context, _ int) error {
	return b.with(func(c *kgo.Client) error {
		if _, err := kadm.NewClient(c).CreateTopic(ctx, kafkaPartitions, 1, nil, Destination); err != nil {
			return err
		}
		_, err := markEnds(ctx, c) // waits until the partitions are served
		return err
	}, kgo.RecordPartitioner(kgo.ManualPartitioner()))
}

// markEnds appends an empty record to each partition, and returns their offsets.
func markEnds(ctx context.Context, c *kgo.Client) (map[int32]int64, error) {
	ends := map[int32]int64{}
	for partition := range int32(kafkaPartitions) {
		r, err := c.ProduceSync(ctx, &kgo.Record{Topic: Destination, Partition: partition}).First()
		if err != nil {
			return nil, err
		}
		ends[partition] = r.Offset
	}
	return ends, nil
}

// consume reads as read_committed up to a marker in each partition, and so waits for open transactions.
func (b kafkaBroker) consume(ctx context.Context) (messages []Message, err error) {
	err = b.with(func(c *kgo.Client) error {
		ends, err := markEnds(ctx, c)
		for err == nil && len(ends) > 0 {
			fetches := c.PollFetches(ctx)
			for r := range fetches.RecordsAll() {
				if r.Offset >= ends[r.Partition] {
					delete(ends, r.Partition)
				}
				if r.Value != nil {
					messages = append(messages, Message{
						ID: kafkaHeader(r, publish.HeaderMessageID), Token: kafkaHeader(r, publish.HeaderToken), Body: string(r.Value),
					})
				}
			}
			err = fetches.Err()
		}
		return err
	}, kgo.RecordPartitioner(kgo.ManualPartitioner()), kgo.ConsumeTopics(Destination),
		kgo.FetchIsolationLevel(kgo.ReadCommitted()), kgo.FetchMaxWait(250*time.Millisecond))
	return messages, err
}

func kafkaHeader(r *kgo.Record, name string) string {
	for _, h := range r.Headers {
		if h.Key == name {
			return string(h.Value)
		}
	}
	return ""
}
