package kafkatest

import (
	"context"
	"fmt"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
)

// Client returns an anonymous client, which has all rights. The caller must close it.
func (b *Broker) Client(opts ...kgo.Opt) (*kgo.Client, error) {
	return kgo.NewClient(append([]kgo.Opt{
		kgo.SeedBrokers(b.Addr), kgo.DisableClientMetrics(), kgo.MetadataMinAge(50 * time.Millisecond), kgo.FetchMaxWait(250 * time.Millisecond),
	}, opts...)...)
}

// CreateTopic creates a topic with the given settings, and returns when all its partitions are served.
func (b *Broker) CreateTopic(ctx context.Context, topic string, partitions int32, settings map[string]string) error {
	client, err := b.Client()
	if err != nil {
		return err
	}
	defer client.Close()
	configs := make(map[string]*string)
	for name, value := range settings {
		configs[name] = &value
	}
	admin := kadm.NewClient(client)
	if _, err := admin.CreateTopic(ctx, partitions, 1, configs, topic); err != nil {
		return fmt.Errorf("create topic %s: %w", topic, err)
	}
	_, err = endOffsets(ctx, admin, topic)
	return err
}

// Read returns what a read_committed consumer gets from a topic, up to its current end. It waits for the
// transactions that are open in the topic.
func (b *Broker) Read(ctx context.Context, topic string) ([]*kgo.Record, error) {
	return b.read(ctx, topic, kgo.ReadCommitted())
}

// ReadUncommitted is like Read, but includes the records of open and aborted transactions.
func (b *Broker) ReadUncommitted(ctx context.Context, topic string) ([]*kgo.Record, error) {
	return b.read(ctx, topic, kgo.ReadUncommitted())
}

func (b *Broker) read(ctx context.Context, topic string, level kgo.IsolationLevel) ([]*kgo.Record, error) {
	// Control records show that the end has been reached when the last transaction was aborted.
	client, err := b.Client(kgo.ConsumeTopics(topic), kgo.FetchIsolationLevel(level), kgo.KeepControlRecords())
	if err != nil {
		return nil, err
	}
	defer client.Close()
	ends, err := endOffsets(ctx, kadm.NewClient(client), topic)
	if err != nil {
		return nil, err
	}
	var records []*kgo.Record
	for len(ends) > 0 {
		fetches := client.PollFetches(ctx)
		if err := fetches.Err(); err != nil {
			return nil, fmt.Errorf("read topic %s: %w", topic, err)
		}
		for r := range fetches.RecordsAll() {
			if !r.Attrs.IsControl() {
				records = append(records, r)
			}
			if r.Offset+1 >= ends[r.Partition] {
				delete(ends, r.Partition)
			}
		}
	}
	return records, nil
}

// endOffsets returns the high watermark of each partition that is not empty. It waits for their leaders.
func endOffsets(ctx context.Context, admin *kadm.Client, topic string) (map[int32]int64, error) {
	for {
		listed, err := admin.ListEndOffsets(ctx, topic)
		if err == nil {
			err = listed.Error()
		}
		if err == nil && len(listed[topic]) > 0 {
			ends := make(map[int32]int64)
			for partition, end := range listed[topic] {
				if end.Offset > 0 {
					ends[partition] = end.Offset
				}
			}
			return ends, nil
		}
		select {
		case <-ctx.Done():
			return nil, fmt.Errorf("list the offsets of %s: %w (last error: %w)", topic, ctx.Err(), err)
		case <-time.After(50 * time.Millisecond):
		}
	}
}

// Header returns the value of a record's header, or "" if it has none with that name.
func Header(r *kgo.Record, name string) string {
	for _, h := range r.Headers {
		if h.Key == name {
			return string(h.Value)
		}
	}
	return ""
}
