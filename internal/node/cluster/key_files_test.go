//go:build integration

package cluster_test

import (
	"context"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/assent-tx/assent/internal/core/txn"
	"github.com/assent-tx/assent/internal/node"
	"github.com/assent-tx/assent/internal/node/driver"
	"github.com/assent-tx/assent/internal/protocol/reason"
	"github.com/assent-tx/assent/internal/protocol/wire"
	"github.com/assent-tx/assent/internal/test/support/testkit"
)

// keyWorld is a cluster whose histories see a disk that the test controls.
type keyWorld struct {
	*world
	low  map[*machine]*atomic.Bool
	paid map[string]string // the id of each key's transaction
}

func newKeyWorld(t *testing.T, names ...string) *keyWorld {
	w := &keyWorld{world: newCalmWorld(t, 1), low: map[*machine]*atomic.Bool{}, paid: map[string]string{}}
	for _, name := range names {
		w.addNode(name)
	}
	w.startAll()
	w.serve(w.members[0], "bank-a", "bank-b")
	return w
}

func (w *keyWorld) addNode(name string) *machine {
	m, low := w.add(name), &atomic.Bool{}
	w.low[m] = low
	m.change = func(c *node.Config) {
		archives(c)
		c.Cluster.CheckRestart = func(context.Context) error { return nil }
		c.History.FreeSpace = func() (uint64, error) {
			if low.Load() {
				return 0, nil
			}
			return 1 << 40, nil
		}
	}
	return m
}

// payAndThin commits keys, and lets a low disk at every node leave nothing of them but key files.
func (w *keyWorld) payAndThin() {
	w.t.Helper()
	const keys = 30
	start := time.Now().Add(-time.Minute) // so that they can be forgotten at once
	for i := range keys {
		key := "order-" + strconv.Itoa(i)
		got, err := submitKeyed(w.t, w.members[0], key, start.Add(time.Duration(i)*time.Millisecond))
		testkit.NoError(w.t, err)
		w.paid[key] = got.ID
	}
	for _, m := range w.members {
		w.await("all are archived", func() bool { return m.Driver.History().Status().Records == keys })
	}
	for _, m := range w.members {
		w.low[m].Store(true)
	}
	for _, m := range w.members {
		w.await("the records are deleted", func() bool { return m.Driver.History().Status().Records == 0 })
	}
}

func (w *keyWorld) freeSpace() {
	for _, low := range w.low {
		low.Store(false)
	}
}

// awaitKeyed retries a submission for as long as its key cannot be checked.
func (w *world) awaitKeyed(at *machine, key string) (got wire.Transaction) {
	w.t.Helper()
	var err error
	w.await("the key "+key+" can be checked", func() bool {
		got, err = submitKeyed(w.t, at, key, time.Now())
		return code(err) != reason.HistoryIncomplete
	})
	testkit.NoError(w.t, err)
	return got
}

func (w *keyWorld) wantReplays(when string, at *machine) {
	w.t.Helper()
	for key, id := range w.paid {
		if got := w.awaitKeyed(at, key); got.ID != id || !got.Replayed {
			w.t.Fatalf("%s: %s: got %+v, want a replay of %s", when, key, got, id)
		}
	}
}

func (w *world) wantRejection(at *machine, key, text string) {
	w.t.Helper()
	_, err := submitKeyed(w.t, at, key, time.Now())
	if r := wire.ReasonOf(err); code(err) != reason.HistoryIncomplete || !strings.Contains(r.Message+r.Hint, text) {
		w.t.Fatalf("%s: got %v, want HISTORY_INCOMPLETE with %q", key, err, text)
	}
}

func TestKeyFilesLastThroughALowDiskAFailoverAndAReplacedNode(t *testing.T) {
	t.Parallel()
	w := newKeyWorld(t, "n1", "n2", "n3")
	w.payAndThin()
	w.wantReplays("on a low disk", w.members[0])
	w.wantRejection(w.members[0], "new", "no disk space")
	unused := func(ctx context.Context) (wire.KeyOutcome, error) { return w.members[0].KeyOutcome(ctx, "new") }
	if got, err := repeated(t, unused); err != nil || got.State != wire.KeyNoRecord {
		t.Errorf("the outcome of an unused key: got %+v, %v", got, err)
	}
	different := transfer(driver.NewID().ForKey("order-0").String(), 1, 2, 7)
	different.IdempotencyKey = "order-0"
	_, err := repeated(t, func(ctx context.Context) (wire.Transaction, error) { return w.members[0].Submit(ctx, different) })
	if code(err) != reason.IdempotencyKeyConflict {
		t.Errorf("different work: got %v, want a conflict", err)
	}

	w.freeSpace()
	old := w.leader(0)
	old.stop()
	survivor := w.leader(0)
	w.wantReplays("after a failover", survivor)

	next := w.addNode("n4")
	testkit.NoError(t, next.start(0, nil, survivor.peer))
	w.await("the removal is accepted", func() bool { _, err := survivor.RemoveMember(t.Context(), old.name); return err == nil })
	w.await("the new node leads", func() bool {
		_, _ = survivor.TransferShard(t.Context(), 0, next.name) // fails until the node is a voter with all keys
		return next.leads(0)
	})
	w.wantReplays("at a replaced node", next)
	if got := w.awaitKeyed(next, "new"); got.Replayed {
		t.Errorf("a new key is a replay: %+v", got)
	}
}

func TestKeyFilesLastThroughAGrowth(t *testing.T) {
	t.Parallel()
	w := newKeyWorld(t, "n1")
	w.payAndThin()
	w.freeSpace()
	w.awaitGrowth(w.members[0], wire.GrowRequest{Shards: 4, DryRun: true}, "checked")
	_, err := w.members[0].GrowCluster(t.Context(), wire.GrowRequest{Shards: 4})
	testkit.NoError(t, err)
	w.restartGrown()
	w.awaitAllReady()
	w.wantReplays("after the growth", w.members[0])
	for i := range 8 {
		w.awaitKeyed(w.members[0], "new-"+strconv.Itoa(i))
	}
}

func TestNewKeysNeedAQuorumWithRoom(t *testing.T) {
	t.Parallel()
	w := newKeyWorld(t, "n1", "n2", "n3")
	leader := w.leader(0)
	paid, follower := w.awaitKeyed(leader, "paid"), w.other(leader)
	for _, m := range w.members {
		w.low[m].Store(m != leader)
	}
	w.await("the leader knows", func() bool {
		_, err := submitKeyed(t, leader, driver.NewID().String(), time.Now())
		return code(err) == reason.HistoryIncomplete
	})
	if got, err := leader.KeyOutcome(t.Context(), "new"); err != nil || got.State != wire.KeyNoRecord {
		t.Errorf("the outcome of an unused key: got %+v, %v", got, err)
	}
	w.wantRejection(leader, "new", "has no disk space")
	if got := w.awaitKeyed(leader, "paid"); got.ID != paid.ID {
		t.Errorf("got %+v, want a replay of %s", got, paid.ID)
	}
	w.submit(leader, transfer(driver.NewID().String(), 1, 2, 1))
	w.low[follower].Store(false) // the other follower stays full
	w.awaitKeyed(leader, "new")
}

func TestLongestKeyPeriodIsReplicated(t *testing.T) {
	t.Parallel()
	w := newCalmWorld(t, 2)
	for name, period := range map[string]time.Duration{"n1": time.Hour, "n2": 3 * time.Hour, "n3": time.Hour} {
		w.add(name).change = func(c *node.Config) { c.History.MaxAge, c.History.KeyPeriod = time.Hour, period }
	}
	w.startAll()
	for _, m := range w.members {
		w.await("the period is in both logs", func() bool {
			return m.Driver.KeyPeriodAt(0) == 3*time.Hour && m.Driver.KeyPeriodAt(1) == 3*time.Hour
		})
	}
}

func TestUnknownKeysWaitForAnOperatorAfterARestore(t *testing.T) {
	t.Parallel()
	old := newKeyWorld(t, "n1")
	b, parts := old.backUp(old.members[0])
	old.members[0].stop()
	for _, whilePaused := range []bool{true, false} {
		w := restoreWith(t, b, parts, txn.RestoreOptions{ExpireMs: uint64(time.Now().UnixMilli()), Pause: true, Shards: 1})
		m := w.members[0]
		m.stop()
		m.change = archives
		testkit.NoError(t, m.start(1, nil, ""))
		w.awaitAllReady()
		accept := func() {
			_, err := repeated(t, func(ctx context.Context) ([]wire.NodeHistory, error) { return m.AcceptHistoryLoss(as(ctx, "ops")) })
			testkit.NoError(t, err)
		}
		if whilePaused {
			accept()
		}
		_, err := repeated(t, m.ReleaseCluster)
		testkit.NoError(t, err)
		outcome := func(ctx context.Context) (wire.KeyOutcome, error) { return m.KeyOutcome(ctx, "lost") }
		if _, err := repeated(t, outcome); (code(err) == reason.HistoryIncomplete) == whilePaused {
			t.Errorf("accepted: %t: the key's outcome: %v", whilePaused, err)
		}
		if !whilePaused {
			w.wantRejection(m, "lost", "assent history accept-loss")
			if v := testkit.Must(m.OwnVitals()); !v.History.KeysInUse {
				t.Error("the backup has no key, so the rejection raises no alert")
			}
		}
		accept()
		_, err = repeated(t, func(ctx context.Context) (wire.Transaction, error) {
			return m.Begin(ctx, wire.BeginRequest{IdempotencyKey: "lost"})
		})
		testkit.NoError(t, err)
		trail, err := m.AuditAt(t.Context(), 0, wire.AuditQuery{PageSize: 100})
		trail = slices.DeleteFunc(trail, func(e wire.AuditEntry) bool { return e.Action != "accept_loss" || e.By != "ops" })
		if err != nil || len(trail) != 1 {
			t.Errorf("the audit trail has %+v, %v; want one acceptance", trail, err)
		}
	}
}
