package kafka

import (
	"context"
	"errors"
	"fmt"
	"hash/crc32"
	"log/slog"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	lru "github.com/hashicorp/golang-lru/v2"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"golang.org/x/sync/singleflight"

	"github.com/assent-tx/assent/internal/agent/publish"
	"github.com/assent-tx/assent/participant"
)

const (
	topicCacheSize = 4096
	topicCacheAge  = 5 * time.Second
	lookupTimeout  = 10 * time.Second
	// defaultMaxMessageBytes is Kafka's default. It is assumed if the agent may not read a topic's settings.
	defaultMaxMessageBytes = 1048588
)

// topic caches a topic's metadata. All fields except stale are read-only once the lookup has finished.
type topic struct {
	id          [16]byte
	internal    bool
	permissions int32             // a bit for each kmsg.ACLOperation
	settings    map[string]string // nil if the agent may not read them
	partitions  []bool            // whether each one accepts writes
	replicas    int

	loaded time.Time
	stale  atomic.Bool
}

// allows reports whether the agent has a permission, and returns true if that is unknown. The successful
// lookup proves that the agent has the permission Describe. So a broker that does not list Describe does
// not report permissions at all.
func (t *topic) allows(op kmsg.ACLOperation) bool {
	return t.permissions&(1<<op) != 0 || t.permissions&(1<<kmsg.ACLOperationDescribe) == 0
}

func (t *topic) number(setting string, fallback int) int {
	if n, err := strconv.Atoi(t.settings[setting]); err == nil {
		return n
	}
	return fallback
}

// maxBatchBytes returns the size of the largest batch that the topic accepts, and the setting that limits it.
func (t *topic) maxBatchBytes() (limit int, setting string) {
	limit = t.number("max.message.bytes", defaultMaxMessageBytes)
	if segment := t.number("segment.bytes", limit); segment < limit {
		return segment, "segment.bytes"
	}
	return limit, "max.message.bytes"
}

// minInSync is capped by the replication factor, as it is in the broker.
func (t *topic) minInSync() int { return min(t.number("min.insync.replicas", 1), t.replicas) }

func (t *topic) compacted() bool { return strings.Contains(t.settings["cleanup.policy"], "compact") }

// checkTimestamp rejects a timestamp that the topic would reject. Unless the transaction has committed, it also rejects
// a timestamp that the topic would replace.
func (t *topic) checkTimestamp(at time.Time, committed bool) error {
	if at.IsZero() {
		return nil
	}
	if t.settings["message.timestamp.type"] == "LogAppendTime" {
		if committed {
			return nil
		}
		return errors.New("it has message.timestamp.type=LogAppendTime; omit the timestamp")
	}
	setting := "message.timestamp.before.max.ms"
	if at.After(time.Now()) {
		setting = "message.timestamp.after.max.ms"
	}
	if limit, err := strconv.ParseInt(t.settings[setting], 10, 64); err == nil && time.Since(at).Abs().Milliseconds() > limit {
		return fmt.Errorf("it has %s=%d; raise that setting, or send a time closer to the present", setting, limit)
	}
	return nil
}

// weaknesses lists the reasons why the topic may lose messages that Kafka has acknowledged.
func (t *topic) weaknesses() (found []string) {
	switch {
	case t.settings == nil:
		return []string{"its settings cannot be checked without the permission DescribeConfigs"}
	case t.replicas < 2:
		found = append(found, "it has one replica")
	case t.minInSync() < 2:
		found = append(found, "min.insync.replicas is below 2")
	}
	if t.settings["unclean.leader.election.enable"] == "true" {
		found = append(found, "unclean.leader.election.enable is true")
	}
	return found
}

// partition chooses a record's partition. A record with a key gets the partition that byKey chooses. For a record
// without a key, orderHash serves as the key, because Kafka keeps the order only within a partition. No other producer
// has order keys, so their partitions do not depend on byKey. If orderHash is empty too, spread selects an available
// partition, so that such records of one transaction stay together and in order.
func (t *topic) partition(r *kgo.Record, byKey partitioner, orderHash string, spread uint32) (partition int, available bool) {
	n := len(t.partitions)
	switch {
	case r.Key != nil:
		partition = byKey(r.Key, n)
		return partition, t.partitions[partition]
	case orderHash != "":
		partition = javaPartition([]byte(orderHash), n)
		return partition, t.partitions[partition]
	}
	for i := range n {
		partition = (int(spread>>1)%n + i) % n
		if t.partitions[partition] {
			return partition, true
		}
	}
	return partition, false
}

// topics looks up and caches the metadata of topics. Checking an operation against the metadata catches most failures
// early, before they can fail a Kafka transaction that other operations share.
type topics struct {
	client   *kgo.Client
	log      *slog.Logger
	marker   string
	markerID [16]byte // zero until the marker topic is open; constant afterwards
	cache    *lru.Cache[string, *topic]
	lookups  singleflight.Group

	allowJSONNull bool
	partitioner   partitioner
}

func newTopics(client *kgo.Client, marker string, log *slog.Logger) *topics {
	cache, _ := lru.New[string, *topic](topicCacheSize) // fails only for a size below 1
	return &topics{client: client, log: log, marker: marker, cache: cache}
}

// route converts an operation to records with partitions. Cached metadata is used only to accept an operation. If the
// metadata leads to a refusal or an offline partition, route looks the topics up again, so that a topic that was just
// created is found.
func (ts *topics) route(ctx context.Context, op *operation) ([]*kgo.Record, error) {
	records, err := ts.routeWith(ctx, op, ts.cached)
	if publish.IsRefusal(err) || errors.Is(err, errPartitionOffline) {
		return ts.routeWith(ctx, op, ts.lookup)
	}
	return records, err
}

var errPartitionOffline = errors.New("has no leader, or too few in-sync replicas")

func (ts *topics) routeWith(ctx context.Context, op *operation, get func(context.Context, string) (*topic, error)) ([]*kgo.Record, error) {
	records := make([]*kgo.Record, len(op.Messages))
	seen := make(map[string]*topic)
	spread := crc32.ChecksumIEEE([]byte(op.Call.Transaction))
	var offline error // reported last, so that an outage does not hide a refusal
	for i := range op.Messages {
		m := &op.Messages[i]
		r := newRecord(m)
		t := seen[r.Topic]
		var err error
		if t == nil {
			t, err = get(ctx, r.Topic)
		}
		switch {
		case errors.Is(err, kerr.UnknownTopicOrPartition):
			return nil, publish.Refuse(publish.NoDestination, "messages[%d]: topic %q does not exist: check the name, or create it", i, r.Topic)
		case errors.Is(err, kerr.TopicAuthorizationFailed), err == nil && !t.allows(kmsg.ACLOperationWrite):
			return nil, publish.Refuse(publish.NotAuthorized,
				"messages[%d]: the agent may not write to topic %q: check the name, or grant its Kafka user the permission Write", i, r.Topic)
		case err != nil:
			return nil, fmt.Errorf("look up topic %q: %w", r.Topic, err)
		}
		switch maxBytes, limitedBy := t.maxBatchBytes(); {
		case t.internal || r.Topic == ts.marker:
			return nil, publish.Refuse(publish.InvalidPayload, "messages[%d]: topic %q is internal", i, r.Topic)
		case recordSize(r) > maxBytes:
			return nil, publish.Refuse(publish.TooLarge, "messages[%d] needs up to %d bytes, but %s of topic %q is %d",
				i, recordSize(r), limitedBy, r.Topic, maxBytes)
		case r.Key == nil && t.compacted():
			return nil, publish.Refuse(publish.InvalidPayload, "messages[%d] needs a key, because topic %q is compacted", i, r.Topic)
		case m.JSON && string(m.Value) == "null" && t.compacted() && !ts.allowJSONNull:
			return nil, publish.Refuse(publish.InvalidPayload,
				`messages[%d]: "value":null would store the text null in the compacted topic %q: `+
					`to delete the key, use "tombstone":true; to store it, start the agent with --allow-json-null`, i, r.Topic)
		case m.To.Partition != nil && *m.To.Partition >= len(t.partitions):
			return nil, publish.Refuse(publish.NoDestination, "messages[%d]: partition is %d, but topic %q has the partitions 0 to %d",
				i, *m.To.Partition, r.Topic, len(t.partitions)-1)
		}
		if err := t.checkTimestamp(r.Timestamp, op.Call.Phase == participant.PhaseDo); err != nil {
			return nil, publish.Refuse(publish.InvalidPayload, "messages[%d]: topic %q would not store the timestamp: %v", i, r.Topic, err)
		}
		partition, available := t.partition(r, ts.partitioner, op.Call.OrderHash, spread)
		if p := m.To.Partition; p != nil {
			partition, available = *p, t.partitions[*p]
		}
		if !available {
			offline = fmt.Errorf("partition %d of topic %q %w", partition, r.Topic, errPartitionOffline)
		}
		r.Partition, records[i], seen[r.Topic] = int32(partition), r, t
	}
	return records, offline
}

// cached is like lookup, but may return a recent result or share a lookup with other callers.
func (ts *topics) cached(ctx context.Context, name string) (*topic, error) {
	if t, ok := ts.cache.Get(name); ok && !t.stale.Load() && time.Since(t.loaded) < topicCacheAge {
		return t, nil
	}
	select {
	case r := <-ts.lookups.DoChan(name, func() (any, error) { return ts.lookup(context.WithoutCancel(ctx), name) }):
		t, _ := r.Val.(*topic)
		return t, r.Err
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

// invalidate makes the next use of a topic look it up again.
func (ts *topics) invalidate(name string) {
	if t, ok := ts.cache.Peek(name); ok {
		t.stale.Store(true)
	}
}

// batchLimit returns the size up to which a producer may batch the records for one partition.
func (ts *topics) batchLimit(name string) int32 {
	limit := defaultMaxMessageBytes
	if t, ok := ts.cache.Peek(name); ok {
		limit, _ = t.maxBatchBytes()
	}
	return int32(min(max(limit, 512), 1<<30)) // the range that the client accepts
}

// lookup queries Kafka for a topic and updates the cache.
func (ts *topics) lookup(ctx context.Context, name string) (*topic, error) {
	ctx, cancel := context.WithTimeout(ctx, lookupTimeout)
	defer cancel()
	t := &topic{loaded: time.Now()}
	m, err := ts.metadata(ctx, name)
	if err == nil {
		t.settings, err = ts.settings(ctx, name)
	}
	if err != nil {
		ts.invalidate(name)
		return nil, err
	}
	t.id, t.internal, t.replicas = m.TopicID, m.IsInternal, len(m.Partitions[0].Replicas)
	t.permissions = m.AuthorizedOperations
	t.partitions = make([]bool, len(m.Partitions))
	for _, p := range m.Partitions {
		if p.Partition >= 0 && int(p.Partition) < len(t.partitions) {
			t.partitions[p.Partition] = p.Leader >= 0 && len(p.ISR) >= t.minInSync()
		}
	}
	previous, known := ts.cache.Peek(name)
	if found := t.weaknesses(); len(found) > 0 && (!known || !slices.Equal(found, previous.weaknesses())) {
		ts.log.Warn("a broker failure may lose messages of this topic; use 3 replicas, min.insync.replicas=2 and no unclean leader elections",
			"topic", name, "because", strings.Join(found, "; "))
	}
	ts.cache.Add(name, t)
	return t, nil
}

// metadata returns the metadata of a topic with at least one partition.
//
// The request includes the marker topic. A broker that does not even know the marker topic may still be loading its
// metadata, and what that broker says about other topics must not abort a transaction.
func (ts *topics) metadata(ctx context.Context, name string) (*kmsg.MetadataResponseTopic, error) {
	req := kmsg.NewPtrMetadataRequest() // does not create topics automatically
	req.IncludeTopicAuthorizedOperations = true
	for _, name := range slices.Compact([]string{name, ts.marker}) {
		req.Topics = append(req.Topics, kmsg.MetadataRequestTopic{Topic: &name})
	}
	resp, err := req.RequestWith(ctx, ts.client)
	switch {
	case errors.Is(err, context.Canceled):
		return nil, err
	case err != nil:
		// Any broker can serve this request, so an error means an outage. Every failed attempt to publish
		// leads to this request.
		return nil, participant.Unavailable(fmt.Errorf("cannot reach Kafka: %w", err))
	}
	find := func(name string) (*kmsg.MetadataResponseTopic, error) {
		i := slices.IndexFunc(resp.Topics, func(t kmsg.MetadataResponseTopic) bool { return t.Topic != nil && *t.Topic == name })
		if i < 0 || resp.Topics[i].ErrorCode == 0 && len(resp.Topics[i].Partitions) == 0 {
			return nil, kerr.LeaderNotAvailable
		}
		return &resp.Topics[i], kerr.ErrorForCode(resp.Topics[i].ErrorCode)
	}
	switch marker, err := find(ts.marker); {
	case errors.Is(err, kerr.UnknownTopicOrPartition) && ts.markerID != [16]byte{}:
		return nil, fmt.Errorf("the marker topic %q is missing; unless Kafka is still starting, %w", ts.marker, publish.ErrReplaced)
	case err != nil && name != ts.marker:
		// The error is not wrapped, so that callers do not take it for an error of the topic that they asked for.
		return nil, fmt.Errorf("the marker topic %q is not available: %s", ts.marker, err.Error())
	case err == nil && ts.markerID != [16]byte{} && marker.TopicID != ts.markerID:
		return nil, fmt.Errorf("the marker topic %q has a new id: %w", ts.marker, publish.ErrReplaced)
	}
	return find(name)
}

// settings returns a topic's settings, or nil if the agent may not read them.
func (ts *topics) settings(ctx context.Context, name string) (settings map[string]string, err error) {
	described, err := kadm.NewClient(ts.client).DescribeTopicConfigs(ctx, name)
	if errors.Is(err, kerr.TopicAuthorizationFailed) {
		return settings, nil
	} else if err != nil {
		return nil, err
	}
	resource, err := described.On(name, nil)
	if err = errors.Join(err, resource.Err); err != nil {
		// Not wrapped: the topic exists, even if this broker has not yet learned of it.
		return nil, errors.New("read its settings: " + err.Error())
	}
	settings = make(map[string]string)
	for _, c := range resource.Configs {
		switch c.Key {
		case "cleanup.policy", "max.message.bytes", "segment.bytes", "min.insync.replicas", "unclean.leader.election.enable",
			"message.timestamp.type", "message.timestamp.before.max.ms", "message.timestamp.after.max.ms":
			settings[c.Key] = c.MaybeValue()
		}
	}
	return settings, nil
}
