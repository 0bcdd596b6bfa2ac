package driver_test

import (
	"encoding/hex"
	"log/slog"
	"testing"
	"time"

	"github.com/assent-tx/assent/internal/core/txn"
	"github.com/assent-tx/assent/internal/node/replog"
	"github.com/assent-tx/assent/internal/protocol/localcommit"
	"github.com/assent-tx/assent/internal/protocol/reason"
	"github.com/assent-tx/assent/internal/protocol/txnid"
	"github.com/assent-tx/assent/internal/test/support/testkit"
)

// restore replaces a node that has one shard with one that is restored from its backup.
func (s *system) restore() {
	s.t.Helper()
	capture, err := s.driver.BackupAt(s.t.Context(), 0)
	testkit.NoError(s.t, err)
	snapshot := capture.Range(0, capture.Size())
	cluster := s.log.ClusterID()
	change := txn.RestoreOptions{Incarnation: 2, ExpireMs: uint64(time.Now().Add(-time.Hour).UnixMilli())}
	_, err = hex.Decode(change.Cluster[:], []byte(cluster))
	testkit.NoError(s.t, err)
	s.close()
	s.dir = s.t.TempDir()
	st, err := txn.Restore(0, 1, snapshot)
	testkit.NoError(s.t, err)
	states, err := txn.PlanRestore([]*txn.State{st}, change)
	testkit.NoError(s.t, err)
	_, err = replog.Restore(s.dir, "n1", replog.RestoreConfig{
		Cluster: cluster, Incarnation: 2, Shards: 1, Term: 1 << 32, Logger: slog.New(slog.DiscardHandler),
		Snapshot: func(uint32) (uint64, replog.Contents, error) {
			return states[0].Applied(), states[0].Capture().Write, nil
		},
	})
	testkit.NoError(s.t, err)
	s.open()
}

// A local commit with an id from before the restore may have committed under the old cluster. It must not abort while
// its deciding database does not respond.
func TestIDFromBeforeARestoreWaitsForItsDatabase(t *testing.T) {
	s := start(t, nil)
	order := localOrder()
	order.IdempotencyKey = ""
	for _, op := range order.Operations {
		s.register(newFake(t, op.Service), nil)
	}
	s.registerDecider(t, "shop", shopIdentity, localcommit.Committed) // the service responds to no search for a mark
	before := time.Now()
	s.restore()
	for _, clockAhead := range []time.Duration{0, 40 * time.Second} {
		order.ID = txnid.New(uint64(before.Add(clockAhead).UnixMilli()), [10]byte{}).String()
		_, err := s.driver.Submit(t.Context(), order)
		wantCode(t, err, reason.Overloaded)
		_, err = s.driver.Rollback(t.Context(), order.ID)
		wantCode(t, err, reason.Overloaded)
		_, err = s.driver.Transaction(t.Context(), order.ID)
		wantCode(t, err, reason.NotFound)
	}
}
