//go:build integration

package console_test

import (
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/assent-tx/assent/internal/agent"
	"github.com/assent-tx/assent/internal/agent/kafka"
	"github.com/assent-tx/assent/internal/protocol/txnid"
	"github.com/assent-tx/assent/internal/protocol/wire"
	"github.com/assent-tx/assent/internal/test/support/kafkatest"
	"github.com/assent-tx/assent/internal/test/support/testkit"
)

func TestExpiredMessageIsRepublishedAtAKafkaAgent(t *testing.T) {
	t.Parallel()
	const lanes = 4 // the partitions of the marker topic, each with its own watermarks
	ctx := t.Context()
	broker := kafkatest.Start(t)
	testkit.NoError(t, broker.CreateTopic(ctx, "orders", 1, nil))
	testkit.NoError(t, broker.CreateTopic(ctx, "assent-events", lanes, map[string]string{"cleanup.policy": "compact"}))
	// After a restore, the agent has a watermark from the old cluster that lies above the messages in the backup.
	watermark := txnid.Floor(uint64(time.Now().Add(time.Hour).UnixMilli())).String()
	client := testkit.Must(broker.Client(kgo.RecordPartitioner(kgo.ManualPartitioner())))
	defer client.Close()
	for lane := range int32(lanes) {
		record := &kgo.Record{Topic: "assent-events", Partition: lane, Key: []byte("forgotten/0/1"), Value: []byte(watermark)}
		testkit.NoError(t, client.ProduceSync(ctx, record).FirstErr())
	}
	published := func() []*kgo.Record { return testkit.Must(broker.Read(ctx, "orders")) }

	w := newWorld(t, 1)
	w.runAgent("events", &kafka.Settings{Connection: agent.Connection{DSN: broker.DSN()}})
	id := w.submit("committed", wire.Operation{
		Service: "events", Action: "publish", AfterCommit: true, Payload: []byte(`{"messages":[{"topic":"orders","value":"paid"}]}`),
	})
	b := newTab(t)
	b.arrive(w.console+"transaction?id="+id, "Republish")
	b.use("Retry now")
	b.see("The message failed again")
	if records := published(); len(records) != 0 {
		t.Fatalf("an ordinary retry has published %d records", len(records))
	}
	b.use("Republish")
	b.see("possibly for the second time", "paid")
	b.inspect("republish")
	form := eval[string](b, `location.href`)
	b.confirm("consumers deduplicate")
	w.reachBranch(id, 1, "done")
	if records := published(); len(records) != 1 || string(records[0].Value) != `"paid"` {
		t.Errorf("the topic has %v, want the message once", records)
	}
	w.wantAudit("republish", "", "consumers deduplicate")
	b.arrive(form, "Already done")
}
