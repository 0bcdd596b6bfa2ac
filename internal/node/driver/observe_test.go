package driver_test

import (
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/assent-tx/assent/internal/core/txn"
	"github.com/assent-tx/assent/internal/node/driver"
	"github.com/assent-tx/assent/internal/protocol/reason"
	"github.com/assent-tx/assent/internal/protocol/wire"
	"github.com/assent-tx/assent/internal/test/support/metrictest"
	"github.com/assent-tx/assent/internal/test/support/testkit"
)

// observed is a system that exposes its log and metrics to the test.
type observed struct {
	*system
	reg *prometheus.Registry
	log *testkit.LogBuffer
}

func startObserved(t *testing.T, shards uint32) *observed {
	t.Helper()
	o := &observed{reg: prometheus.NewRegistry(), log: &testkit.LogBuffer{}}
	o.system = &system{t: t, dir: t.TempDir(), shards: shards, logger: slog.New(slog.NewTextHandler(o.log, nil)), metrics: driver.NewMetrics(o.reg)}
	o.open()
	t.Cleanup(o.close)
	return o
}

func (o *observed) meters(when string, want map[string]float64) {
	o.t.Helper()
	for name, v := range want {
		testkit.Await(o.t, fmt.Sprintf("%s: %s is %v (it is %v)", when, name, v, metrictest.Value(o.t, o.reg, "assent_"+name)), func() bool {
			return metrictest.Value(o.t, o.reg, "assent_"+name) == v
		})
	}
}

// An operation without keys is counted and logged with a hint, which is rate-limited per
// service.
func TestOperationWithoutKeysIsCountedAndLogged(t *testing.T) {
	o := startObserved(t, 1)
	o.addLedger(t.TempDir(), "a")
	o.addLedger(t.TempDir(), "b")
	id := driver.NewID().String()
	declared := listOp("a", "append", "x", 1, wire.Exclusive, false)
	bare := listOp("a", "append", "x", 2, wire.Exclusive, false)
	bare.Locks = nil
	o.submit(wire.Submission{ID: id, Operations: []wire.Operation{declared.Operation, bare.Operation}})
	tx := o.begin(wire.BeginRequest{})
	o.step(tx.ID, 7, bare)
	o.meters("after two operations", map[string]float64{"undeclared_key_operations_total": 2})
	if hints := o.log.Lines("locks its whole service"); len(hints) != 1 || !strings.Contains(hints[0], "service=a") || !strings.Contains(hints[0], id) || !strings.Contains(hints[0], "operations[1]") {
		t.Errorf("hints: %q", hints)
	}
	bare.Service = "b"
	o.step(tx.ID, 8, declared, bare)
	if hints := o.log.Lines("service=b"); len(hints) < 1 || !strings.Contains(hints[len(hints)-1], tx.ID) || !strings.Contains(hints[len(hints)-1], "step=8") {
		t.Errorf("hints of another service: %q", hints)
	}
}

// The rejection names the operation that lacks keys.
func TestKeysRequiredErrorNamesTheOperation(t *testing.T) {
	s := start(t, nil)
	f := newFake(t, "f")
	s.register(f, func(spec *wire.ServiceSpec) { spec.RequireKeys = true })
	_, err := s.driver.Submit(t.Context(), wire.Submission{Operations: []wire.Operation{op("f", "x"), op("f", "")}})
	if code(err) != reason.KeysRequired || !strings.Contains(err.Error(), "operations[1]") {
		t.Errorf("error = %v, want KEYS_REQUIRED naming operations[1]", err)
	}
}

// A cycle in one lock table is reported and counted as a deadlock, even if the waiters' home
// shard is another one.
func TestDeadlockAtAnotherShardIsReported(t *testing.T) {
	o := startObserved(t, testShards)
	o.addLedger(t.TempDir(), "a")
	away := (txn.LockShard("a", "x", 1, testShards) + 1) % testShards
	older := o.begin(wire.BeginRequest{ID: idAt(away)})
	younger := o.begin(wire.BeginRequest{ID: idAt((away + 1) % testShards)})
	o.step(older.ID, 1, listOp("a", "append", "x", 1, wire.Exclusive, false))
	o.step(younger.ID, 1, listOp("a", "append", "y", 2, wire.Exclusive, false))
	var waits sync.WaitGroup
	var r wire.Transaction
	waits.Go(func() { r = o.step(younger.ID, 2, listOp("a", "append", "x", 4, wire.Exclusive, false)) })
	o.meters("one waits", map[string]float64{"lock_waiters": 1, "lock_longest_queue": 1, "lock_waits_total": 1, "lock_grants_total": 2})
	if r := o.step(older.ID, 2, listOp("a", "append", "y", 3, wire.Exclusive, false)); r.State != "active" {
		t.Errorf("the older: %+v", r)
	}
	waits.Wait()
	if r.Abort == nil || r.Abort.Reason != reason.Deadlock || !strings.Contains(r.Abort.Message, older.ID+" waits for a/y (X) behind "+younger.ID) ||
		!strings.Contains(r.Abort.Message, younger.ID+" waits for a/x (X) behind "+older.ID) {
		t.Errorf("the younger: %+v", r.Abort)
	}
	found, err := o.driver.Deadlocks(t.Context())
	if err != nil || len(found) != 1 || found[0].Victim != younger.ID || len(found[0].Cycle) != 2 || found[0].Restarted {
		t.Errorf("deadlocks: %+v, %v", found, err)
	}
	o.meters("after the cycle", map[string]float64{"deadlocks_total": 1, "wounds_total": 0, "needless_victims_total": 0, "lock_waiters": 0, "lock_longest_queue": 0})
	if r, err := o.driver.Commit(t.Context(), older.ID, wire.WaitCompleted); err != nil || r.State != "committed" {
		t.Errorf("Commit = %+v, %v; want committed", r, err)
	}
}

// A wounded transaction is counted whichever shard has the lock. It also counts as a needless
// victim if it was not waiting.
func TestWoundedTransactionsAreCountedAtAnyShard(t *testing.T) {
	for home := range uint32(testShards) {
		t.Run(fmt.Sprint(home), func(t *testing.T) {
			o := startObserved(t, testShards)
			o.addLedger(t.TempDir(), "a")
			older := o.begin(wire.BeginRequest{ID: idAt(home)})
			younger := o.begin(wire.BeginRequest{ID: idAt(home)})
			o.step(younger.ID, 1, listOp("a", "append", "x", 1, wire.Exclusive, true))
			o.step(older.ID, 1, listOp("a", "append", "x", 2, wire.Exclusive, true))
			o.meters("after the wound", map[string]float64{"wounds_total": 1, "needless_victims_total": 1, "deadlocks_total": 0})
			if _, err := o.driver.Rollback(t.Context(), older.ID); err != nil {
				t.Error(err)
			}
		})
	}
}

// A cycle of two transactions across two shards' lock tables is counted as a deadlock for any
// pair of home shards.
func TestDeadlockAcrossTwoShardsIsCounted(t *testing.T) {
	o := startObserved(t, testShards)
	names := o.twoTables()
	cycles := 0.0
	for elders := range uint32(testShards) {
		for youngers := range uint32(testShards) {
			older := o.begin(wire.BeginRequest{ID: idAt(elders)})
			younger := o.begin(wire.BeginRequest{ID: idAt(youngers)})
			op := func(service string) wire.StepOperation {
				return listOp(service, "append", "k", 1, wire.Exclusive, false)
			}
			o.step(older.ID, 1, op(names[0]))
			o.step(younger.ID, 1, op(names[1]))
			var waits sync.WaitGroup
			var r wire.Transaction
			waits.Go(func() { r = o.step(younger.ID, 2, op(names[0])) })
			testkit.Await(o.t, "its home knows that the younger waits", func() bool {
				r, err := o.driver.Transaction(t.Context(), younger.ID)
				return err == nil && r.WaitsFor != nil && slices.Equal(r.WaitsFor.For, []string{older.ID})
			})
			closed := time.Now().Truncate(time.Millisecond)
			if r := o.step(older.ID, 2, op(names[1])); r.State != "active" {
				t.Errorf("homes %d, %d: the older: %+v", elders, youngers, r)
			}
			waits.Wait()
			// If the older transaction waits at the younger one's home shard, the record that
			// aborts the younger sees only that wait.
			want := reason.Deadlock
			if txn.LockShard(names[1], "k", 1, testShards) == youngers {
				want = reason.Wounded
			}
			if r.Abort == nil || r.Abort.Reason != want || !strings.Contains(r.Abort.Message, older.ID) {
				t.Errorf("homes %d, %d: the younger: %+v, want %s", elders, youngers, r.Abort, want)
			}
			found, err := o.driver.Deadlocks(t.Context())
			if err != nil || len(found) == 0 || found[0].Victim != younger.ID || found[0].Restarted || found[0].At.Before(closed) || len(found[0].Cycle) != 2 ||
				found[0].Cycle[0] != (wire.CycleWait{Transaction: older.ID, Service: names[1], Key: "k", Mode: "X", WaitsFor: younger.ID}) ||
				found[0].Cycle[1] != (wire.CycleWait{Transaction: younger.ID, Service: names[0], Key: "k", Mode: "X", WaitsFor: older.ID}) {
				t.Errorf("homes %d, %d: deadlocks: %+v, %v", elders, youngers, found, err)
			}
			cycles++
			o.meters("after the cycle", map[string]float64{"deadlocks_total": cycles, "wounds_total": 0, "needless_victims_total": 0})
			if _, err := o.driver.Rollback(t.Context(), older.ID); err != nil {
				t.Error(err)
			}
		}
	}
}

// twoTables makes two services with different lock shards.
func (o *observed) twoTables() []string {
	names := []string{"a"}
	for i := 0; len(names) < 2; i++ {
		if name := fmt.Sprintf("b%d", i); txn.LockShard(name, "k", 1, testShards) != txn.LockShard("a", "k", 1, testShards) {
			names = append(names, name)
		}
	}
	for _, name := range names {
		o.addLedger(o.t.TempDir(), name)
	}
	return names
}

// In a cycle across two tables, a younger one-shot transaction yields and queues again. Its
// new wait is not part of the cycle.
func TestOneShotRequeuesInACrossShardDeadlock(t *testing.T) {
	o := startObserved(t, testShards)
	names := o.twoTables()
	for home := range uint32(testShards) {
		older := o.begin(wire.BeginRequest{})
		book := func(service string) wire.StepOperation {
			return listOp(service, "append", "k", 1, wire.Exclusive, false)
		}
		o.step(older.ID, 1, book(names[0]))
		id := idAt(home)
		var done sync.WaitGroup
		done.Go(func() {
			ops := []wire.Operation{book(names[0]).Operation, book(names[1]).Operation}
			if r := o.submit(wire.Submission{ID: id, Operations: ops}); r.Abort != nil {
				t.Errorf("home %d: %+v", home, r.Abort)
			}
		})
		testkit.Await(o.t, "it has one of its locks and waits for the other", func() bool {
			page, err := o.driver.Locks(t.Context(), wire.LockQuery{Service: names[1], Key: "k"})
			r, errT := o.driver.Transaction(t.Context(), id)
			// The previous round's transactions may still hold their locks.
			return err == nil && errT == nil && len(page.Locks) == 1 && len(page.Locks[0].Holders) == 1 && page.Locks[0].Holders[0].Transaction == id &&
				r.WaitsFor != nil && slices.Equal(r.WaitsFor.For, []string{older.ID})
		})
		closed := time.Now().Truncate(time.Millisecond)
		if r := o.step(older.ID, 2, book(names[1])); r.State != "active" {
			t.Errorf("home %d: the older: %+v", home, r)
		}
		found, err := o.driver.Deadlocks(t.Context())
		if err != nil || len(found) == 0 || found[0].Victim != id || !found[0].Restarted || found[0].At.Before(closed) || len(found[0].Cycle) != 2 ||
			found[0].Cycle[0] != (wire.CycleWait{Transaction: older.ID, Service: names[1], Key: "k", Mode: "X", WaitsFor: id}) ||
			found[0].Cycle[1] != (wire.CycleWait{Transaction: id, Service: names[0], Key: "k", Mode: "X", WaitsFor: older.ID}) {
			t.Errorf("home %d: deadlocks: %+v, %v", home, found, err)
		}
		if _, err := o.driver.Rollback(t.Context(), older.ID); err != nil {
			t.Error(err)
		}
		done.Wait()
	}
}
