package driver

import (
	"crypto/sha256"
	"encoding/base64"
	"encoding/hex"
	"encoding/json/jsontext"
	"encoding/json/v2"
	"errors"
	"slices"
	"strconv"
	"strings"

	"github.com/assent-tx/assent/internal/core/lock"
	"github.com/assent-tx/assent/internal/core/shard"
	"github.com/assent-tx/assent/internal/core/txn"
	"github.com/assent-tx/assent/internal/node/rm"
	"github.com/assent-tx/assent/internal/protocol/wire"
)

// This file derives order keys from payloads. It must always give the same key for the same record, because stored
// messages have to share their queues with new ones.
//
// Only the log's record has a derived key. The request stays as it is, so a retry has the same digest whether or not
// its first attempt got a key.

// messageOrdering completes the actions of one request, in the order of their operations.
type messageOrdering struct {
	delayed map[int]bool // the operations that have a delay, or come after one that has
}

// apply derives the order keys of operation i unless it states one, and lets it be part of runs. a is its action, or nil.
func (o *messageOrdering) apply(i int, op *wire.Operation, a *txn.Action, v *txn.Service) {
	if a == nil || a.Kind != txn.Retriable {
		return
	}
	if op.Delay != 0 || slices.ContainsFunc(op.After, func(j uint32) bool { return o.delayed[int(j)] }) {
		if o.delayed == nil {
			o.delayed = map[int]bool{}
		}
		o.delayed[i] = true
	}
	orderBy, runs := v.OrderingOf(a.Name)
	if a.Order == "" && orderBy == wire.OrderByKafkaKey && !o.delayed[i] { // a delay would hold back the whole key
		a.Order = kafkaOrder(op.Payload)
	}
	a.InRuns = runs && a.Order != "" && !a.HasSeveralOrderKeys()
	a.InOrder = keepsListedOrder(op, a, v)
}

// kafkaOrder returns the value of txn.Action.Order for a payload of the Kafka agent. It returns "" for a malformed
// payload, which the agent reports.
func kafkaOrder(payload []byte) string {
	var p struct {
		Unordered bool      `json:"unordered"`
		Messages  kafkaKeys `json:"messages"`
	}
	if json.Unmarshal(payload, &p) != nil || p.Unordered {
		return ""
	}
	slices.Sort(p.Messages)
	return strings.Join(slices.Compact(p.Messages), txn.OrderSeparator)
}

// kafkaKeys has the order keys of a list of records.
type kafkaKeys []string

var errNotRecords = errors.New("not a list of records that the agent accepts")

// UnmarshalJSONFrom implements json.UnmarshalerFrom. It stops at the limit, so that a long list costs no memory.
func (keys *kafkaKeys) UnmarshalJSONFrom(dec *jsontext.Decoder) error {
	if open, err := dec.ReadToken(); err != nil || open.Kind() != '[' {
		return errNotRecords
	}
	for n := 0; dec.PeekKind() != ']'; n++ {
		var r kafkaRecord
		if n == txn.MaxOrderKeys || json.UnmarshalDecode(dec, &r) != nil {
			return errNotRecords
		}
		key, err := r.orderKey()
		if err != nil {
			return err
		}
		if key != "" {
			*keys = append(*keys, key)
		}
	}
	_, err := dec.ReadToken()
	return err
}

// kafkaRecord has the fields that determine a record's partition.
type kafkaRecord struct {
	Topic     string  `json:"topic"`
	Key       *string `json:"key"`
	KeyBase64 *string `json:"key_base64"`
	Partition *int    `json:"partition"`
}

// orderKey returns "" for a record that may go to any partition.
func (r *kafkaRecord) orderKey() (string, error) {
	switch {
	case r.Key != nil:
		return topicKey(r.Topic, *r.Key), nil
	case r.KeyBase64 != nil:
		encoding := base64.RawStdEncoding
		if strings.ContainsAny(*r.KeyBase64, "-_") {
			encoding = base64.RawURLEncoding
		}
		key, err := encoding.DecodeString(strings.TrimRight(*r.KeyBase64, "=\r\n"))
		return topicKey(r.Topic, string(key)), err
	case r.Partition != nil:
		return topicKey(r.Topic, "partition/"+strconv.Itoa(*r.Partition)), nil
	}
	return "", nil
}

// topicKey returns the order key that an explicit "order" of TOPIC/KEY would give, so that both share a queue. If that
// is not a valid order key, it hashes the key, and if necessary also the topic.
func topicKey(topic, key string) string {
	order := topic + "/" + key
	if lock.CheckKey(order) != nil {
		order = topic + "/" + hashedName(key)
		if lock.CheckKey(order) != nil {
			order = hashedName(topic) + "/" + hashedName(key)
		}
	}
	return lock.Visible(order)
}

func hashedName(name string) string {
	sum := sha256.Sum256([]byte(name))
	return "#" + hex.EncodeToString(sum[:12])
}

// describeOrder completes the call of a message with order keys, and its future response. It returns false if the call is
// a follower that must not be sent. The message is then delivered as the head of its queue.
func (e *registryEntry) describeOrder(c *shard.Call, out *rm.Call, done *shard.CallDone) bool {
	if !strings.Contains(c.Order, txn.OrderSeparator) {
		out.OrderHash = rm.OrderHash(c.Order)
	}
	if _, runs := e.service.OrderingOf(c.Action); runs && e.service.CallsPerSecond == 0 { // a follower cannot wait for a turn
		done.RunSlots = e.service.MaxInFlight
	}
	// If no instance has the URL any more, as after a rollback of the agents, the message goes to the DoURL.
	out.InRuns = c.InRuns && e.endpoint.Actions[c.Action].RunURL != ""
	if c.AfterID.IsZero() {
		return true
	}
	if done.RunSlots == 0 {
		done.Reason, done.Undelivered = "the service takes no runs", true
		return false
	}
	out.Predecessor = c.AfterID.String() + "/" + strconv.FormatUint(uint64(c.AfterBranch)+1, 10)
	return true
}
