package e2e

import (
	"context"
	"encoding/json"
	"errors"
	"io"
	"net/http"
	"testing"

	"github.com/assent-tx/assent/internal/core/txn"
	"github.com/assent-tx/assent/internal/demo/ledger"
	"github.com/assent-tx/assent/internal/node/replog"
	"github.com/assent-tx/assent/internal/protocol/txnid"
	"github.com/assent-tx/assent/internal/test/support/testkit"
	"github.com/assent-tx/assent/internal/testbed/serveproc"
	"github.com/assent-tx/assent/participant"
)

// The sweeps take a prepared branch without a record as proof that the log has lost something, and leave it to an operator.
// So no crash may produce such a branch. The tests that kill a node check that while it is dead: after its restart, a
// client's retry would supply the missing record.

// expectRecorded fails the test unless the log of a dead standalone node has each of the prepared branches.
func expectRecorded(t *testing.T, proc *serveproc.Process, prepared []participant.InDoubt) {
	t.Helper()
	for _, b := range unrecorded(t, proc, prepared) {
		t.Errorf("branch %s/%d is prepared, but the log has no record of it", b.Transaction, b.Branch)
	}
}

// unrecorded returns the branches that are missing from the log of a dead standalone node.
func unrecorded(t *testing.T, proc *serveproc.Process, prepared []participant.InDoubt) (missing []participant.InDoubt) {
	t.Helper()
	if len(prepared) == 0 { // the node may have died before it had a log
		return nil
	}
	stopped, err := replog.OpenStopped(proc.Data)
	testkit.NoError(t, err)
	defer stopped.Close()
	states := make([]*txn.State, stopped.Identity().Shards)
	for shard := range states {
		states[shard] = replayed(t, stopped, uint32(shard))
	}
	for _, b := range prepared {
		id, err := txnid.Parse(b.Transaction)
		testkit.NoError(t, err)
		if record := states[id.Shard(uint32(len(states)))].Get(id); record == nil || int(b.Branch) > len(record.Branches) {
			missing = append(missing, b)
		}
	}
	return missing
}

// replayed returns a shard's state after all its stored entries. A standalone node commits each of them when it restarts.
func replayed(t *testing.T, stopped *replog.Stopped, shard uint32) *txn.State {
	t.Helper()
	log, err := stopped.Group(shard)
	testkit.NoError(t, err)
	snapshot, err := log.OpenSnapshot()
	testkit.NoError(t, err)
	shards := stopped.Identity().Shards
	st := txn.New(shard, shards)
	if snapshot != nil {
		content, err := io.ReadAll(snapshot)
		testkit.NoError(t, errors.Join(err, snapshot.Close()))
		st, err = txn.Restore(shard, shards, content)
		testkit.NoError(t, err)
	}
	for _, e := range log.Entries {
		testkit.NoError(t, st.Apply(e.Index, e.Term, e.Data, new([]txn.Effect)))
	}
	return st
}

// preparedInBooks returns the branches that the ledgers list as prepared.
func preparedInBooks(ctx context.Context, t *testing.T, books []*ledger.Ledger) (prepared []participant.InDoubt) {
	t.Helper()
	for _, book := range books {
		var listing struct{ Branches []participant.InDoubt }
		testkit.NoError(t, json.Unmarshal([]byte(must200(ctx, t, http.MethodGet, book.URL()+"/assent/in-doubt", "")), &listing))
		prepared = append(prepared, listing.Branches...)
	}
	return prepared
}
