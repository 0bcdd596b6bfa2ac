package kafka

import (
	"errors"
	"fmt"
	"regexp"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/assent-tx/assent/internal/agent/publish"
)

type operation = publish.Operation[destination]

// destination holds the fields of a message that are specific to Kafka.
type destination struct {
	Topic     string  `json:"topic"`
	Key       *string `json:"key"`
	KeyBase64 *string `json:"key_base64"`
	Tombstone bool    `json:"tombstone"` // the record has a null value, which deletes its key from a compacted topic

	Partition *int           `json:"partition"`
	Timestamp publish.Scalar `json:"timestamp"`
}

// Check implements publish.Destination.
func (d destination) Check() error {
	if d.Topic == "" {
		return errors.New("topic is missing")
	}
	key, err := d.key()
	switch {
	case err != nil:
		return fmt.Errorf("key_base64: %w", err)
	case d.Key != nil && d.KeyBase64 != nil:
		return errors.New("set only one of key and key_base64")
	case d.Tombstone && key == nil:
		return errors.New("a tombstone needs a key")
	case d.Partition != nil && *d.Partition < 0:
		return fmt.Errorf("partition is %d: use 0 or more, or omit it", *d.Partition)
	}
	if _, err := publish.Timestamp(d.Timestamp); err != nil {
		return err
	}
	return checkTopicName(d.Topic)
}

// CheckHeader implements publish.Destination. Kafka allows any name and any bytes, but has no types.
func (destination) CheckHeader(h publish.Header) error {
	if h.Kind == publish.JSONHeader {
		return errors.New("is not a string: Kafka's headers are bytes, so send the text that consumers expect, or use headers_base64")
	}
	return nil
}

// Valueless implements the optional method of publish.Destination.
func (d destination) Valueless() bool { return d.Tombstone }

// key returns nil if the message has no key. Kafka treats an empty key like any other key.
func (d destination) key() ([]byte, error) {
	switch {
	case d.Key != nil:
		return []byte(*d.Key), nil
	case d.KeyBase64 != nil:
		return publish.DecodeBase64(*d.KeyBase64)
	}
	return nil, nil
}

var topicName = regexp.MustCompile(`^[a-zA-Z0-9._-]{1,249}$`)

func checkTopicName(name string) error {
	if !topicName.MatchString(name) || name == "." || name == ".." {
		return fmt.Errorf("%.64q is not a valid topic name: use 1 to 249 letters, digits, '.', '_' and '-'", name)
	}
	return nil
}

// newRecord converts a valid message. The caller chooses the partition.
func newRecord(m *publish.Message[destination]) *kgo.Record {
	key, _ := m.To.key() // Check has accepted it
	r := &kgo.Record{Topic: m.To.Topic, Key: key, Value: m.Value, Headers: make([]kgo.RecordHeader, len(m.Headers))}
	r.Timestamp, _ = publish.Timestamp(m.To.Timestamp) // likewise
	for i, h := range m.Headers {
		r.Headers[i] = kgo.RecordHeader{Key: h.Name, Value: []byte(h.Value)}
	}
	return r
}

// Upper bounds of what Kafka's encoding adds to a record in a batch of its own, and to each header.
const (
	recordOverhead = 96
	headerOverhead = 6
)

// recordSize returns an upper bound of the size that Kafka compares with a topic's max.message.bytes.
func recordSize(r *kgo.Record) int {
	size := recordOverhead + len(r.Key) + len(r.Value)
	for _, h := range r.Headers {
		size += headerOverhead + len(h.Key) + len(h.Value)
	}
	return size
}
