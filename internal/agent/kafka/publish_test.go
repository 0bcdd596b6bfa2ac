//go:build integration

package kafka

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"net/http/httptest"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/testutil"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/assent-tx/assent/internal/agent"
	"github.com/assent-tx/assent/internal/agent/publish"
	"github.com/assent-tx/assent/internal/test/support/kafkatest"
	"github.com/assent-tx/assent/internal/test/support/testkit"
	"github.com/assent-tx/assent/participant"
	"github.com/assent-tx/assent/rm/rmtest"
)

func TestConformance(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	f.open().close() // waits until the broker is ready for transactions
	stop := func() {}
	defer func() { stop() }()
	start := func(ctx context.Context) (string, error) {
		stop()
		log := slog.New(slog.NewTextHandler(&f.logs, nil))
		s := Kind().Settings().(*Settings)
		s.DSN = f.kafka.DSN()
		backend, err := s.Open(ctx, &agent.Environment{Service: f.service, Logger: log, Registerer: prometheus.NewPedanticRegistry()})
		if err != nil {
			return "", err
		}
		if !backend.Registration("http://agent").Exclusive {
			t.Error("the registration is not exclusive")
		}
		resource := participant.ActionsOnly(backend.(participant.ActionResource))
		server := httptest.NewServer(participant.NewHandler(f.service, resource, participant.Limits{CallTimeout: testTimeout}, log))
		stop = func() {
			server.Close()
			backend.Close()
			stop = func() {}
		}
		return server.URL, nil
	}
	url, err := start(f.ctx())
	testkit.NoError(f, err)
	payload := func(topic string) func(string) json.RawMessage {
		return func(marker string) json.RawMessage {
			return json.RawMessage(`{"messages":[` + message(f.topic, marker) + `,` + message(topic, "other") + `]}`)
		}
	}
	rmtest.RunActions(t, rmtest.ActionTarget{
		Service: f.service, BaseURL: url, Action: publish.Action, Cluster: testCluster, Restart: start, StepTimeout: time.Minute,
		Succeed: payload(f.topic), Refuse: payload("missing"), Invalid: payload("missing"),
		Effects: func(ctx context.Context, marker string) (int, error) {
			records, err := f.kafka.Read(ctx, f.topic)
			return len(slices.DeleteFunc(records, func(r *kgo.Record) bool { return string(r.Key) != marker })), err
		},
	})
}

func TestRecordsCarryKeyValueAndHeaders(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	a := f.open()
	topic := f.createTopic("seven", 7, nil)
	c := newCall(newID(time.Now(), 0),
		`{"topic":"`+topic+`","key":"17","value":{"paid": true},"headers":{"type":"OrderPaid"}}`,
		`{"topic":"`+topic+`","key_base64":"YWJj","value_base64":"AP8="}`,
		`{"topic":"`+topic+`","key":"17","tombstone":true}`,
		`{"topic":"`+topic+`","key":"","value_base64":""}`,
	)
	f.deliverAll(a, c)
	type record struct {
		Partition  int32
		Key, Value []byte
		Headers    string
	}
	got := map[string]record{}
	var order []string
	for _, r := range f.read(topic) {
		id := strings.TrimPrefix(kafkatest.Header(r, "Assent-Message-Id"), c.Transaction)
		got[id] = record{r.Partition, r.Key, r.Value, kafkatest.Header(r, "type") + " " + kafkatest.Header(r, "Assent-Token")}
		if r.Partition == 4 {
			order = append(order, id)
		}
	}
	want := map[string]record{
		"/1/0": {4, []byte("17"), []byte(`{"paid": true}`), "OrderPaid " + testToken},
		"/1/1": {4, []byte("abc"), []byte{0, 0xff}, " " + testToken},
		"/1/2": {4, []byte("17"), nil, " " + testToken},
		"/1/3": {2, []byte{}, []byte{}, " " + testToken},
	}
	if !reflect.DeepEqual(got, want) || !slices.Equal(order, []string{"/1/0", "/1/1", "/1/2"}) {
		t.Errorf("got  %#v in the order %q\nwant %#v", got, order, want)
	}
	if !strings.Contains(f.logs.String(), "topic="+topic+` because="it has one replica"`) {
		t.Error("no warning about the topic's replication")
	}
}

func TestHeadersMayHaveAnyNameAndBytes(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	f.deliverAll(f.open(), newCall(newID(time.Now(), 0), `{"topic":"`+f.topic+`","value_text":"a \"text\"",
		"headers":{"app:größe x":"a\nb","Nats-Msg-Id":"17"},"headers_base64":{"__value_schema_id":"Af8A"}}`))
	records := f.read(f.topic)
	if len(records) != 1 || string(records[0].Value) != `a "text"` {
		t.Fatalf("records = %+v, want one with the text", records)
	}
	for name, want := range map[string]string{"app:größe x": "a\nb", "Nats-Msg-Id": "17", "__value_schema_id": "\x01\xff\x00"} {
		if got := kafkatest.Header(records[0], name); got != want {
			t.Errorf("header %q is %q, want %q", name, got, want)
		}
	}
}

func TestPartitionerSettingChoosesThePartition(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	topic := f.createTopic("ten", 10, nil)
	a, err := f.tryOpen(&Settings{Partitioner: "librdkafka"})
	testkit.NoError(f, err)
	f.deliverAll(a, newCall(newID(time.Now(), 0), message(topic, "abc")))
	// The CRC-32 of the key is 891568578. Java's partition would be 7.
	if records := f.read(topic); len(records) != 1 || records[0].Partition != 8 {
		t.Errorf("records = %+v, want one in partition 8", records)
	}
}

func TestExplicitPartitionAndTimestampAreUsed(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	topic := f.createTopic("kept", 2, map[string]string{"retention.ms": "-1"})
	testkit.NoError(f, f.open().do(f.ctx(), newCall(newID(time.Now(), 0),
		`{"topic":"`+topic+`","key":"17","partition":0,"timestamp":"2020-01-01T01:00:00.25+01:00","value":null}`,
		`{"topic":"`+topic+`","key":"17","partition":1,"timestamp":1577836800002,"value":2}`,
		`{"topic":"`+topic+`","partition":1,"timestamp":"1577836800001","value":3}`,
	)))
	var got []string
	for _, r := range f.read(topic) {
		got = append(got, fmt.Sprintf("%d %s %d", r.Partition, r.Value, r.Timestamp.UnixMilli()))
	}
	slices.Sort(got)
	if want := []string{"0 null 1577836800250", "1 2 1577836800002", "1 3 1577836800001"}; !slices.Equal(got, want) {
		t.Errorf("records = %q, want %q", got, want)
	}
}

func TestOrderKeyChoosesThePartitionOfARecordWithoutAKey(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	a, topic := f.open(), f.createTopic("seven", 7, nil)
	var calls []*participant.Call
	for range 12 {
		c := newCall(newID(time.Now(), 0), `{"topic":"`+topic+`","value":"neither"}`,
			`{"topic":"`+topic+`","key":"","value":"key"}`, `{"topic":"`+topic+`","partition":6,"value":"partition"}`)
		c.OrderHash = "17"
		calls = append(calls, c)
	}
	f.deliverAll(a, calls...)
	got := map[string]int{}
	for _, r := range f.read(topic) {
		got[fmt.Sprintf("%s in %d, has a key: %t", r.Value, r.Partition, r.Key != nil)]++
	}
	// Of seven partitions, the key "17" maps to partition 4, and the empty key to partition 2.
	want := map[string]int{`"neither" in 4, has a key: false`: 12, `"key" in 2, has a key: true`: 12, `"partition" in 6, has a key: false`: 12}
	if !reflect.DeepEqual(got, want) {
		t.Errorf("got  %v\nwant %v", got, want)
	}
}

func TestJSONNullCanBeAllowedInCompactedTopic(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	topic := f.createTopic("compacted", 1, map[string]string{"cleanup.policy": "compact"})
	a, err := f.tryOpen(&Settings{AllowJSONNull: true})
	testkit.NoError(f, err)
	testkit.NoError(f, a.deliver(f.ctx(), newCall(newID(time.Now(), 0), `{"topic":"`+topic+`","key":"17","value":null}`)))
	if got := f.read(topic); len(got) != 1 || string(got[0].Value) != "null" {
		t.Errorf("records = %v, want one with the text null", got)
	}
}

func TestValidationRefusesUnpublishableMessages(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	a := f.open()
	small := f.createTopic("small", 1, map[string]string{
		"max.message.bytes": "2000", "cleanup.policy": "compact", "message.timestamp.before.max.ms": "3600000", "message.timestamp.after.max.ms": "3600000",
	})
	stamped := f.createTopic("stamped", 1, map[string]string{"message.timestamp.type": "LogAppendTime"})
	sized := func(n int) string {
		return fmt.Sprintf(`{"topic":%q,"key":"k","value":"%s"}`, small, strings.Repeat("x", n))
	}
	validate := func(messages ...string) error {
		c := newCall(newID(time.Now(), 0), messages...)
		c.Phase = participant.PhaseValidate
		return a.Validate(f.ctx(), c)
	}
	for _, c := range []struct{ message, want string }{
		{message(f.service+".later", "k"), `no_destination: messages[1]: topic "` + f.service + `.later" does not exist`},
		{sized(2000), "too_large: messages[1] needs up to"},
		{`{"topic":"` + small + `","value":1}`, "needs a key"},
		{message(f.markerTopic(), "k"), "is internal"},
		{message("__transaction_state", "k"), "is internal"},
		{message("no spaces", "k"), "not a valid topic name"},
		{`{"value":1}`, "topic is missing"},
		{`{"topic":"t","key":17,"value":1}`, `field "key" has the wrong type`},
		{`{"topic":"t","key":"a","key_base64":"YQ==","value":1}`, "only one of key"},
		{`{"topic":"t","key_base64":"?","value":1}`, "key_base64: illegal"},
		{`{"topic":"t","tombstone":true}`, "needs a key"},
		{`{"topic":"` + small + `","key":"k","value":null}`, `"tombstone":true`},
		{`{"topic":"t","partition":-1,"value":1}`, "partition is -1"},
		{`{"topic":"` + f.topic + `","partition":2,"value":1}`, "has the partitions 0 to 1"},
		{`{"topic":"t","timestamp":1767225600,"value":1}`, "in milliseconds"},
		{`{"topic":"t","timestamp":1767225600000000,"value":1}`, "in milliseconds"},
		{`{"topic":"t","timestamp":"2026-01-01T00:00:00","value":1}`, "with a time zone"},
		{`{"topic":"` + small + `","key":"k","timestamp":"2020-01-01T00:00:00Z","value":1}`, "message.timestamp.before.max.ms"},
		{`{"topic":"` + small + `","key":"k","timestamp":"2200-01-01T00:00:00Z","value":1}`, "message.timestamp.after.max.ms"},
		{`{"topic":"` + stamped + `","timestamp":"2020-01-01T00:00:00Z","value":1}`, "LogAppendTime"},
		{`{"topic":"t","value":1,"headers":{"version":2}}`, "use headers_base64"},
		{`{"topic":"t","value":1,"headers":{"version":null}}`, "is not a string"},
		{`{"topic":"t","value":1,"headers":{"Assent-Message-Id":"x"}}`, "is reserved"},
	} {
		err := validate(message(f.topic, "k"), c.message)
		if wantError(t, err, c.want); errors.Is(err, participant.ErrOverloaded) {
			t.Errorf("%v is not a refusal", err)
		}
	}
	// After the commit, a timestamp that Kafka replaces must not block its message.
	testkit.NoError(f, a.do(f.ctx(), newCall(newID(time.Now(), 0), `{"topic":"`+stamped+`","timestamp":"2020-01-01T00:00:00Z","value":1}`)))
	// A refusal is not cached.
	testkit.NoError(f, validate(message(f.createTopic("later", 1, nil), "k")))

	// Kafka stores the largest message that validation accepts, also several of them in one operation.
	n := 2000
	for ; validate(sized(n)) != nil; n -= 25 {
	}
	for ; validate(sized(n+1)) == nil; n++ {
	}
	if n < 1700 {
		t.Errorf("validation accepts only %d of 2000 bytes", n)
	}
	c := newCall(newID(time.Now(), 0), sized(n), sized(n), sized(n/2), sized(n/2))
	testkit.NoError(f, a.do(f.ctx(), c))
	f.audit(small, c)
	f.audit(f.topic)
}

// Kafka rejects a batch that is larger than a segment, even if max.message.bytes allows it.
func TestSegmentSizeLimitsRecordsAndBatches(t *testing.T) {
	t.Parallel()
	const segmentBytes = 1 << 20 // the smallest that Kafka accepts
	f := newFixture(t)
	a := f.open()
	topic := f.createTopic("segmented", 1, map[string]string{"max.message.bytes": "8000000", "segment.bytes": strconv.Itoa(segmentBytes)})
	sized := func(n int) string {
		return fmt.Sprintf(`{"topic":%q,"key":"k","value":"%s"}`, topic, strings.Repeat("x", n))
	}
	tooLarge := newCall(newID(time.Now(), 0), sized(segmentBytes))
	tooLarge.Phase = participant.PhaseValidate
	wantError(t, a.Validate(f.ctx(), tooLarge), "segment.bytes")

	c := newCall(newID(time.Now(), 0), slices.Repeat([]string{sized(segmentBytes / 2)}, 4)...)
	testkit.NoError(f, a.do(f.ctx(), c))
	f.audit(topic, c)
}

func TestConcurrentCallsShareTransactions(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	a := f.open()
	var calls []*participant.Call
	for i := range uint32(200) {
		calls = append(calls, f.pair(i))
	}
	f.deliverAll(a, slices.Repeat(calls, 3)...)
	f.audit(f.topic, calls...)
	if n := testutil.ToFloat64(a.broker.metrics.committed); n >= float64(len(calls)) {
		t.Errorf("%v Kafka transactions for %d operations", n, len(calls))
	}
}

func TestDeletedTopicDelaysOnlyItsOwnCalls(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	a := f.open()
	doomed := f.createTopic("doomed", 1, nil)
	both := func() *participant.Call {
		return newCall(newID(time.Now(), 1), message(f.topic, "k"), message(doomed, "k"))
	}
	before, waiting, neighbor := both(), both(), f.pair(1)
	f.deliverAll(a, before)
	testkit.NoError(f, a.Validate(f.ctx(), waiting))
	f.deleteTopic(doomed)

	failed := make(chan error)
	go func() { failed <- a.do(f.ctx(), waiting) }()
	f.deliverAll(a, neighbor)
	wantError(t, <-failed, "no_destination")
	// This operation was published, so a repeated call must not get stuck, even after a restart.
	testkit.NoError(f, a.do(f.ctx(), before))
	a.close()
	a = f.open()
	testkit.NoError(f, a.do(f.ctx(), before))
	f.audit(f.topic, before, neighbor)

	f.createTopic("doomed", 1, nil)
	f.deliverAll(a, waiting)
	f.audit(f.topic, before, neighbor, waiting)
	f.audit(doomed, waiting)
}

func TestAddedPartitionsAreUsed(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	a := f.open()
	f.deliverAll(a, f.pair(0))
	grown, err := f.admin.UpdatePartitions(f.ctx(), 7, f.topic)
	testkit.NoError(f, errors.Join(err, grown.Error()))
	poller.Await(f, "the agent to see the new partitions", func() bool {
		seen, err := a.broker.topics.lookup(f.Context(), f.topic)
		return err == nil && len(seen.partitions) == 7
	})
	f.deliverAll(a, newCall(newID(time.Now(), 0), message(f.topic, "abc")))
	if !slices.ContainsFunc(f.read(f.topic), func(r *kgo.Record) bool { return string(r.Key) == "abc" && r.Partition == 4 }) {
		t.Error("the message is not in its new partition")
	}
}

func TestMarkersAreDeletedBelowTheWatermark(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	standby := f.open()
	for _, l := range standby.broker.lanes {
		testkit.NoError(f, retry(func() error { return l.load(f.ctx()) })) // its markers are out of date from here on
	}
	a := f.open()
	now := time.Now()
	inShard := func(shard uint32, at time.Time) *participant.Call {
		c := newCall(newID(at, 0).WithHome(shard, 2), message(f.topic, "k"))
		c.Shard, c.Shards = shard, 2
		return c
	}
	var old []*participant.Call
	for range 40 {
		old = append(old, inShard(0, now.Add(-time.Hour)))
	}
	otherShard, recent := inShard(1, now.Add(-time.Hour)), inShard(0, now)
	recent.ForgottenBelow = newID(now.Add(-time.Minute), 0).String()
	f.deliverAll(a, append(old, otherShard)...)
	f.deliverAll(a, recent)
	poller.Await(f, "the deletion of markers", func() bool { return a.broker.markerCount() == 2 })

	// Once Kafka has compacted the topic, only the watermark prevents a second publication.
	altered, err := f.admin.AlterTopicConfigs(f.ctx(), []kadm.AlterConfig{
		{Name: "segment.ms", Value: new("100")}, {Name: "delete.retention.ms", Value: new("0")}, {Name: "min.cleanable.dirty.ratio", Value: new("0")},
	}, f.markerTopic())
	testkit.NoError(f, errors.Join(err, altered[0].Err))
	poller.Await(f, "compaction", func() bool {
		a.close()
		a = f.open()
		for _, l := range a.broker.lanes {
			_ = l.load(f.Context()) // writes to the partition, so that its segment rolls
		}
		records := slices.DeleteFunc(f.read(f.markerTopic()), func(r *kgo.Record) bool { return !strings.HasPrefix(string(r.Key), publishedPrefix) })
		return len(records) == 2
	})
	for name, a := range map[string]*testAgent{"restarted": f.open(), "standby": standby} {
		for _, late := range old {
			if err := a.do(f.ctx(), late); !errors.Is(err, participant.ErrForgotten) {
				t.Fatalf("%s: a call below the watermark returned %v", name, err)
			}
		}
		f.deliverAll(a, otherShard, recent)
	}
	f.audit(f.topic, append(old, otherShard, recent)...)
}

// oldCall returns a call whose transaction is below the watermark of recentCall.
func (f *fixture) oldCall() *participant.Call {
	return newCall(newID(time.Now().Add(-time.Hour), 0), message(f.topic, "k"))
}

func (f *fixture) recentCall() *participant.Call {
	c := f.pair(0)
	c.ForgottenBelow = newID(time.Now().Add(-time.Minute), 0).String()
	return c
}

func TestWatermarkAppliesOnlyToItsCoordinator(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	a := f.open()
	own, recent, published, waiting := f.oldCall(), f.recentCall(), f.oldCall(), f.oldCall()
	published.Cluster, waiting.Cluster = strings.Repeat("b", 32), strings.Repeat("b", 32)
	f.deliverAll(a, own, published)
	f.deliverAll(a, recent)
	poller.Await(f, "the deletion of a marker", func() bool { return a.broker.markerCount() < 3 })
	a.close()

	a = f.open()
	testkit.NoError(f, a.do(f.ctx(), published))
	testkit.NoError(f, a.do(f.ctx(), waiting))
	f.audit(f.topic, own, recent, published, waiting)
}

func TestRestoredCallWithExpiredMarkerNeedsRepublish(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	a := f.open()
	published, recent, unproven := f.oldCall(), f.recentCall(), f.oldCall()
	f.deliverAll(a, published)
	f.deliverAll(a, recent)
	poller.Await(f, "the deletion of a marker", func() bool { return a.broker.markerCount() == 1 })
	a.close()

	a = f.open()
	published.Token, unproven.Token = "00000003"+testToken[8:], "00000003"+testToken[8:]
	published.CommittedIn = testToken[:8]
	testkit.NoError(f, a.do(f.ctx(), published))
	for _, unproven.CommittedIn = range []string{"", "00000002"} {
		if err := a.do(f.ctx(), unproven); !errors.Is(err, participant.ErrForgotten) {
			t.Errorf("committed in %q: error = %v, want ErrForgotten", unproven.CommittedIn, err)
		}
	}
	unproven.Republish = true
	f.deliverAll(a, unproven)
	f.deliverAll(a, unproven)
	f.audit(f.topic, published, recent, unproven)
}

func TestCallsForOtherDataAreRejected(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	a := f.open()
	restored, replaced, misdirected := f.pair(1), f.pair(2), f.pair(3)
	restored.Token, restored.Identity = "00000002"+testToken[8:], a.Identity()
	misdirected.Token, misdirected.Identity = restored.Token, "another"
	f.deliverAll(a, restored)
	a.close()

	a = f.open()
	if err := a.do(f.ctx(), replaced); !errors.Is(err, participant.ErrStale) {
		t.Errorf("a call of the previous incarnation returned %v", err)
	}
	if do, validate := a.do(f.ctx(), misdirected), a.Validate(f.ctx(), misdirected); !errors.Is(do, participant.ErrIdentity) || !errors.Is(validate, participant.ErrIdentity) {
		t.Errorf("calls for another identity returned %v and %v", do, validate)
	}
	testkit.NoError(f, a.do(f.ctx(), restored))
	f.audit(f.topic, restored)
}

func TestReplacedMarkerTopicChangesTheIdentity(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	unaware := f.open()
	a := f.open()
	c := f.pair(0)
	f.deliverAll(a, c)
	f.deleteTopic(f.markerTopic())
	if err := a.Validate(f.ctx(), newCall(newID(time.Now(), 0), message("missing", "k"))); !errors.Is(err, participant.ErrOverloaded) {
		t.Errorf("without the marker topic, validation returned %v", err)
	}
	if next := f.open(); next.Identity() == a.Identity() || next.broker.ID() == a.broker.ID() || unaware.broker.ID() != a.broker.ID() {
		t.Errorf("brokers = %s, %s and %s, want a new id and identity only for the new marker topic", unaware.broker.ID(), a.broker.ID(), next.broker.ID())
	}
	wantError(t, unaware.do(f.ctx(), c), "was replaced")
	f.audit(f.topic, c)
}

func TestUnsuitableMarkerTopicIsRejected(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	_, err := f.tryOpen(&Settings{MarkerTopic: f.createTopic("expiring", laneCount, map[string]string{"cleanup.policy": "compact,delete"})})
	wantError(t, err, "cleanup.policy=compact,delete")
	_, err = f.tryOpen(&Settings{MarkerTopic: f.createTopic("narrow", 1, map[string]string{"cleanup.policy": "compact"})})
	wantError(t, err, "has 1 partitions")
}
