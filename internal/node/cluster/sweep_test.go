//go:build integration

package cluster_test

import (
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"net/http"
	"net/http/httptest"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/assent-tx/assent/internal/core/txn"
	"github.com/assent-tx/assent/internal/node/driver"
	"github.com/assent-tx/assent/internal/protocol/txnid"
	"github.com/assent-tx/assent/internal/protocol/wire"
	"github.com/assent-tx/assent/internal/test/support/testkit"
	"github.com/assent-tx/assent/participant"
)

// One node sweeps for all shards, wherever they are led, and another takes over when it fails.
func TestOrphanSweepCoversAllShardsAndFailsOver(t *testing.T) {
	w := newWorld(t, 3)
	w.found("n1", "n2", "n3")
	w.await("the log's level and spread-out leaders", func() bool {
		return w.leader(0).Driver.Level() >= txn.LevelDoubt && w.leader(0) != w.leader(1)
	})
	first := w.members[0]
	foreign := driver.NewID().String()
	var mu sync.Mutex
	prepared := map[string]participant.InDoubt{foreign: {Transaction: foreign, Branch: 1, Cluster: "another"}}
	terms := map[string]uint64{} // the term in which each branch was prepared
	want := []string{foreign + " " + wire.OrphanOtherCluster}
	service := httptest.NewServer(http.HandlerFunc(func(rw http.ResponseWriter, r *http.Request) {
		mu.Lock()
		defer mu.Unlock()
		if r.Method == http.MethodGet {
			_ = json.NewEncoder(rw).Encode(map[string]any{"branches": slices.Collect(maps.Values(prepared))}) //nolint:errchkjson // the node may have disconnected
			return
		}
		if r.URL.Path == "/prepare" {
			fmt.Fprint(rw, `{"vote":"no"}`)
			return
		}
		var c struct {
			Transaction txnid.ID
			Phase       string
			Term        uint64
			Shard       uint32
		}
		if err := json.NewDecoder(r.Body).Decode(&c); err != nil || c.Phase != "rollback" || c.Term < terms[c.Transaction.String()] || c.Shard != c.Transaction.Shard(w.shards) {
			t.Errorf("call = %+v, %v; want a rollback from the home shard in a current term", c, err)
		}
		delete(prepared, c.Transaction.String())
		testkit.ServeAgreement(rw, r)
	}))
	defer service.Close()
	if _, err := repeated(t, func(ctx context.Context) (wire.Service, error) {
		return first.PutService(ctx, wire.ServiceSpec{Name: "bank", PrepareURL: service.URL + "/prepare", CommitURL: service.URL, RollbackURL: service.URL, InDoubtURL: service.URL})
	}); err != nil {
		t.Fatal(err)
	}
	// Each shard gets an orphan of an aborted transaction, and one that its log has no record of.
	var unrecorded []string
	for shard := range w.shards {
		aborted, unknown := driver.NewID().WithHome(shard, w.shards).String(), driver.NewID().WithHome(shard, w.shards).String()
		operations := []wire.Operation{{Service: "bank", Payload: []byte("1")}}
		if got, err := repeated(t, func(ctx context.Context) (wire.Transaction, error) {
			return first.Submit(ctx, wire.Submission{ID: aborted, Operations: operations, Wait: wire.WaitCompleted})
		}); err != nil || got.State != wire.TxnAborted {
			t.Fatalf("the transaction is %s, %v", got.State, err)
		}
		term := w.leader(shard).Driver.Shard(shard).Term
		mu.Lock()
		for _, id := range []string{aborted, unknown} {
			prepared[id], terms[id] = participant.InDoubt{Transaction: id, Branch: 1, Cluster: first.ClusterID()}, term
		}
		mu.Unlock()
		unrecorded, want = append(unrecorded, unknown), append(want, unknown+" "+wire.OrphanUnrecorded)
	}
	slices.Sort(want)
	first.RequestSweep(t.Context(), "bank")
	reportedOnce := func() bool {
		all, err := w.other(w.leader(0)).Vitals(t.Context())
		var found []string
		for _, v := range all {
			for _, o := range v.Orphans {
				found = append(found, fmt.Sprint(o.Transaction, " ", o.Cause))
			}
		}
		mu.Lock()
		defer mu.Unlock()
		return err == nil && len(prepared) == len(want) && slices.Equal(found, want)
	}
	w.await("the aborted orphans are rolled back, and the others are reported", reportedOnce)
	for _, id := range unrecorded {
		got, err := repeated(t, func(ctx context.Context) (wire.Transaction, error) { return first.Transaction(ctx, id) })
		if err != nil || got.State != wire.TxnAborted {
			t.Errorf("the abort of an unknown id is not on record: %s, %v", got.State, err)
		}
	}
	w.leader(0).stop()
	w.await("the next leader reports them", reportedOnce)
}

// The old cluster may have committed a transaction that began after the backup, so its branch is
// reported, not rolled back. Nothing is even listed before the release.
func TestSweepAfterRestoreReportsOrphansWithoutRollback(t *testing.T) {
	old := newWorld(t, 2)
	old.found("n1")
	first := old.members[0]
	var lost atomic.Pointer[participant.InDoubt]
	var held atomic.Bool
	service := httptest.NewServer(http.HandlerFunc(func(rw http.ResponseWriter, r *http.Request) {
		if held.Load() || r.Method != http.MethodGet {
			t.Errorf("%s %s, held: %t", r.Method, r.URL, held.Load())
		}
		var branches []*participant.InDoubt
		if b := lost.Load(); b != nil {
			branches = append(branches, b)
		}
		_ = json.NewEncoder(rw).Encode(map[string]any{"branches": branches}) //nolint:errchkjson // the node may have disconnected
	}))
	defer service.Close()
	old.await("the service is registered", func() bool {
		_, err := first.PutService(t.Context(), wire.ServiceSpec{Name: "bank", PrepareURL: service.URL, CommitURL: service.URL, RollbackURL: service.URL, InDoubtURL: service.URL})
		return err == nil
	})
	b, parts := old.backUp(first)
	first.stop()
	lost.Store(&participant.InDoubt{Transaction: driver.NewIDAt(time.Now().Add(-time.Millisecond)).String(), Branch: 1, Cluster: b.Cluster})

	w := restorePaused(t, b, parts)
	m := w.members[0]
	held.Store(true)
	m.Driver.RequestSweep("bank")
	time.Sleep(time.Second) // several ticks of the sweep, in which nothing may happen
	if r := m.Driver.SweepReport(); len(r.Orphans) > 0 {
		t.Errorf("while held: %+v", r)
	}
	held.Store(false)
	if _, err := repeated(t, m.ReleaseCluster); err != nil {
		t.Fatal(err)
	}
	w.await("the branch is reported", func() bool {
		r := m.Driver.SweepReport()
		return len(r.Orphans) == 1 && r.Orphans[0].Cause == wire.OrphanExpired
	})
}
