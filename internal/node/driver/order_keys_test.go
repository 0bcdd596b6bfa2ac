package driver

import (
	"strings"
	"testing"
	"time"

	"github.com/assent-tx/assent/internal/core/lock"
	"github.com/assent-tx/assent/internal/core/txn"
	"github.com/assent-tx/assent/internal/protocol/localcommit"
	"github.com/assent-tx/assent/internal/protocol/wire"
)

// Stored messages have these keys, so the expected values must never change.
func TestKafkaOrderIsStable(t *testing.T) {
	for records, want := range map[string]string{
		`{"topic":"t","key":"17","value":{"key":"x"}}`:                      "t/17",
		`{"topic":"t","key":"\u00317"},{"topic":"t","key_base64":"MTc="}`:   "t/17",
		`{"topic":"t","key":"order/17","partition":2}`:                      "t/order/17",
		`{"topic":"t","partition":0}`:                                       "t/partition/0",
		`{"topic":"u","key":"a"},{"topic":"t"},{"topic":"t","key":"b"}`:     "t/b\nu/a",
		`{"topic":"t","key":"Zoë of New York"}`:                             "t/Zoë of New York",
		`{"topic":"t","key":""}`:                                            "t/#e3b0c44298fc1c149afbf4c8",
		`{"topic":"t","key":"\n"}`:                                          "t/#01ba4719c80b6fe911b091a7",
		`{"topic":"t","key":null}`:                                          "",
		`{"topic":"t","key":17}`:                                            "",
		`{"topic":"t","key_base64":"*"}`:                                    "",
		strings.Repeat(`{},`, txn.MaxOrderKeys) + `{"topic":"t","key":"a"}`: "",
	} {
		if got := kafkaOrder([]byte(`{"messages":[` + records + `]}`)); got != want {
			t.Errorf("%.80s: got %q, want %q", records, got, want)
		}
	}
	for _, payload := range []string{`{"messages":[{"topic":"t","key":"a"}],"unordered":true}`, `{"messages":null}`, `[1]`, `null`} {
		if got := kafkaOrder([]byte(payload)); got != "" {
			t.Errorf("%s: got %q", payload, got)
		}
	}
}

// A writer that states its order key must be able to share a queue with one that does not.
func FuzzDerivedKeysAreValidExplicitKeys(f *testing.F) {
	for _, name := range []string{"a", "a/", "a//b", "a..b", ".", "é", "e\u0301", "New York", " a", "a\u200b", "[1,2)", "a\n", strings.Repeat("a/", 20) + "a", strings.Repeat("a", 300)} {
		f.Add("topic", name)
		f.Add(strings.Repeat("t", 249), name)
	}
	f.Fuzz(func(t *testing.T, topic, name string) {
		key, _ := (&kafkaRecord{Topic: topic, Key: &name}).orderKey()
		if err := lock.CheckKey(key); err != nil || lock.Visible(key) != key {
			t.Errorf("%q and %q give %q: %v", topic, name, key, err)
		}
		if spelled := topic + "/" + name; lock.CheckKey(spelled) == nil && key != lock.Visible(spelled) {
			t.Errorf("the derived key is %q, but the explicit one is %q", key, lock.Visible(spelled))
		}
	})
}

func kafkaPlanner() *planner {
	reg := &registry{}
	for _, v := range []*txn.Service{
		{Name: "events", Actions: []txn.ServiceAction{{Name: "publish", OrderBy: wire.OrderByKafkaKey, RunURL: "http://run"}}},
		{Name: "db", Identity: "0123abcd", PrepareURL: "http://db", Capabilities: txn.OnePhase, Actions: []txn.ServiceAction{{Name: localcommit.PostgreSQLCheck}}},
	} {
		reg.byName.Set(v.Name, &registryEntry{service: v, offered: v, declarations: func() *declarations { return compileDeclarations(v) }})
	}
	return &planner{reg: reg, shards: 1, undeclared: func(string, operationRef) {}}
}

func keyedRecords(keys ...string) wire.Operation {
	records := `{"topic":"t","key":"` + strings.Join(keys, `"},{"topic":"t","key":"`) + `"}`
	return wire.Operation{Service: "events", Action: "publish", Payload: []byte(`{"messages":[` + records + `]}`)}
}

func TestPlannerDerivesOrderKeys(t *testing.T) {
	ops := []wire.Operation{keyedRecords("a"), keyedRecords("a", "b"), keyedRecords("a"), keyedRecords("a"), keyedRecords("a")}
	ops[2].Order, ops[3].Delay, ops[4].After = "stated", time.Hour, []uint32{3}
	want := []txn.Action{{Order: "t/a", InRuns: true}, {Order: "t/a\nt/b"}, {Order: "stated", InRuns: true}, {}, {}}
	step := &wire.Step{Number: 1}
	for _, op := range ops {
		step.Operations = append(step.Operations, wire.StepOperation{Operation: op})
	}
	b, err := kafkaPlanner().begin(NewID(), &wire.Submission{Operations: ops})
	plan, stepErr := kafkaPlanner().step(NewID(), step)
	if err != nil || stepErr != nil {
		t.Fatal(err, stepErr)
	}
	for i := range want {
		for _, got := range []*txn.Action{b.Branches[i].Action, plan.record.Ops[i].Action} {
			if got.Order != want[i].Order || got.InRuns != want[i].InRuns {
				t.Errorf("operation %d: got %+v, want %+v", i, got, want[i])
			}
		}
	}
}

func TestDerivedKeyKeepsOnePhaseAndOrdersLater(t *testing.T) {
	p := kafkaPlanner()
	write := wire.Operation{Service: "db", Payload: []byte("1")}
	if b, err := p.begin(NewID(), &wire.Submission{Operations: []wire.Operation{write, keyedRecords("a")}}); err != nil || !b.OnePhase {
		t.Errorf("with a write: got %+v, %v", b, err)
	}
	s := &wire.Submission{Operations: []wire.Operation{keyedRecords("a")}, DecidedBy: &wire.DecidedBy{Service: "db", OrderLater: true}}
	if b, err := p.begin(NewID(), s); err != nil || !b.OrderLater {
		t.Errorf("reserving first: got %+v, %v", b, err)
	}
}
