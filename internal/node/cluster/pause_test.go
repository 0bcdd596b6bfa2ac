//go:build integration

package cluster_test

import (
	"context"
	"encoding/hex"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"sync/atomic"
	"testing"
	"time"

	"github.com/assent-tx/assent/internal/core/txn"
	"github.com/assent-tx/assent/internal/node/driver"
	"github.com/assent-tx/assent/internal/node/replog"
	"github.com/assent-tx/assent/internal/protocol/reason"
	"github.com/assent-tx/assent/internal/protocol/wire"
)

// restorePaused makes a new cluster of one paused node from a backup.
func restorePaused(t *testing.T, b *wire.Backup, parts [][]byte) *world {
	t.Helper()
	return restoreWith(t, b, parts, txn.RestoreOptions{ExpireMs: uint64(time.Now().UnixMilli()), Pause: true})
}

// restoreWith makes a new cluster of one node from a backup. It sets the cluster and the incarnation in change.
func restoreWith(t *testing.T, b *wire.Backup, parts [][]byte, change txn.RestoreOptions) *world {
	t.Helper()
	w := newWorld(t, uint32(len(parts)))
	m := w.add("r1")
	change.Incarnation = 2
	if _, err := hex.Decode(change.Cluster[:], []byte(b.Cluster)); err != nil {
		t.Fatal(err)
	}
	var err error
	states := make([]*txn.State, w.shards)
	for i := range w.shards {
		if states[i], err = txn.Restore(i, w.shards, parts[i]); err != nil {
			t.Fatal(err)
		}
	}
	if states, err = txn.PlanRestore(states, change); err != nil {
		t.Fatal(err)
	}
	if _, err := replog.Restore(m.dir, m.name, replog.RestoreConfig{
		Cluster: b.Cluster, Incarnation: 2, Shards: w.shards, Term: 1 << 32, Logger: slog.New(slog.DiscardHandler),
		Snapshot: func(shard uint32) (uint64, replog.Contents, error) {
			return states[shard].Applied(), states[shard].Capture().Write, nil
		},
	}); err != nil {
		t.Fatal(err)
	}
	if err := m.start(w.shards, nil, ""); err != nil {
		t.Fatal(err)
	}
	w.await("the restored node is ready", func() bool { return m.Health().Ready })
	return w
}

// An operator releases a restored cluster through any node, then resolves all restored transactions
// with one setting, whether they hold after-commit actions or not.
func TestRestoredClusterIsReleasedAndResolvedAtAnyNode(t *testing.T) {
	var vacant atomic.Bool
	hotel := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		if !vacant.Load() {
			w.WriteHeader(http.StatusServiceUnavailable)
		}
	}))
	t.Cleanup(hotel.Close)
	old := newWorld(t, 2)
	old.found("n1")
	first := old.members[0]
	old.await("actions are registered", func() bool {
		_, err := first.PutService(t.Context(), wire.ServiceSpec{Name: "hotel", Actions: []wire.Action{
			{Name: "book", DoURL: hotel.URL, UndoURL: hotel.URL}, {Name: "mail", DoURL: hotel.URL},
		}})
		return err == nil
	})
	must := func(call func(context.Context) (wire.Transaction, error)) (got wire.Transaction) {
		t.Helper()
		var err error
		old.await("the shard supports actions", func() bool {
			got, err = repeated(t, call)
			return code(err) != reason.UpgradePending
		})
		if err != nil {
			t.Fatal(err)
		}
		return got
	}
	var ids [2]string // one at each shard
	for i := range ids {
		ids[i] = driver.NewID().WithHome(uint32(i), 2).String()
		must(func(ctx context.Context) (wire.Transaction, error) {
			return first.Begin(ctx, wire.BeginRequest{ID: ids[i], Timeout: time.Hour, IdleTimeout: time.Minute})
		})
		must(func(ctx context.Context) (wire.Transaction, error) {
			return first.Enlist(ctx, ids[i], wire.Step{Number: 1, Operations: []wire.StepOperation{
				{Operation: wire.Operation{Service: "hotel", Action: "book", Payload: []byte("1")}},
				{Operation: wire.Operation{Service: "hotel", Action: "mail", Payload: []byte("2")}},
			}})
		})
	}
	must(func(ctx context.Context) (wire.Transaction, error) { return first.Commit(ctx, ids[0], wire.WaitNone) })
	b, parts := old.backUp(first)
	first.stop()
	vacant.Store(true)

	w := restorePaused(t, b, parts)
	m := w.add("r2")
	if err := m.start(w.shards, nil, w.members[0].peer); err != nil {
		t.Fatal(err)
	}
	paused := func(want bool) func() bool {
		return func() bool {
			v, err := m.Cluster(t.Context())
			return err == nil && v.Held == want && m.Health().Ready
		}
	}
	restored := func() []wire.Transaction {
		t.Helper()
		page, err := repeated(t, func(ctx context.Context) (wire.TransactionPage, error) {
			return m.Transactions(ctx, wire.ListQuery{State: "restored"})
		})
		if err != nil {
			t.Fatal(err)
		}
		return page.Transactions
	}
	w.await("the new node knows of the pause", paused(true))
	if _, err := repeated(t, func(ctx context.Context) (wire.Transaction, error) { return m.Commit(ctx, ids[0], wire.WaitCompleted) }); code(err) != reason.ClusterHeld {
		t.Fatalf("a commit while paused: %v", err)
	}
	for range 2 {
		if v, err := repeated(t, m.ReleaseCluster); err != nil || v.Held {
			t.Fatalf("release: %+v, %v", v, err)
		}
	}
	w.await("the new node knows of the release", paused(false))

	must(func(ctx context.Context) (wire.Transaction, error) { return m.Commit(ctx, ids[0], wire.WaitCompleted) })
	if got := must(func(ctx context.Context) (wire.Transaction, error) { return m.Commit(ctx, ids[1], wire.WaitCompleted) }); got.State != "aborting" {
		t.Errorf("a commit that the backup does not show: state = %q, want aborting", got.State)
	}
	w.await("both have ended", func() bool {
		list := restored()
		return len(list) == 2 && !list[0].Ended.IsZero() && !list[1].Ended.IsZero()
	})
	if got := must(func(ctx context.Context) (wire.Transaction, error) { return m.Transaction(ctx, ids[0]) }); !got.Restored || !got.Hazard ||
		len(got.Branches[0].Payloads) != 1 || got.Branches[1].State != "held" {
		t.Errorf("before it is resolved: %+v", got)
	}
	for _, at := range w.members { // each must pass the statement on to the leader
		w.await("no_effect is rejected for a restored transaction", func() bool {
			_, err := at.Resolve(t.Context(), ids[0], wire.Resolution{Note: "checked", NoEffect: true})
			return code(err) == reason.EffectPossible
		})
	}
	for _, tx := range restored() {
		must(func(ctx context.Context) (wire.Transaction, error) {
			return m.Resolve(ctx, tx.ID, wire.Resolution{Note: "checked", AfterCommit: "run"})
		})
	}
	if left := restored(); len(left) != 0 {
		t.Errorf("still listed: %+v", left)
	}
	w.await("the held message is sent", func() bool {
		got, err := m.Transaction(t.Context(), ids[0])
		return err == nil && got.Branches[1].State == "done"
	})
}
