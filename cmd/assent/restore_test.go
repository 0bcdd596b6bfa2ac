package main

import (
	"io"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/assent-tx/assent/internal/core/lock"
	"github.com/assent-tx/assent/internal/core/txn"
	"github.com/assent-tx/assent/internal/node/replog"
	"github.com/assent-tx/assent/internal/protocol/txnid"
)

// restoredRegistry restores a backup, and returns shard 0 as it is stored in the new data directory.
func restoredRegistry(t *testing.T, file []byte) *txn.State {
	t.Helper()
	c := &restoreCmd{From: filepath.Join(t.TempDir(), "backup"), Data: filepath.Join(t.TempDir(), "data"), Node: "n1"}
	if err := os.WriteFile(c.From, file, 0o600); err != nil {
		t.Fatal(err)
	}
	if err := c.Run(&streams{out: io.Discard, err: io.Discard}); err != nil {
		t.Fatal(err)
	}
	dir, err := replog.OpenStopped(c.Data)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = dir.Close() }() // opened read-only
	log, err := dir.Group(0)
	if err != nil {
		t.Fatal(err)
	}
	st, err := storedState(log, 0, replog.Identity{Shards: 2})
	if err != nil {
		t.Fatal(err)
	}
	return st
}

// Shard 1 has an order that waits for a lock at shard 0. Shard 0 can be restored correctly only with what shard 1 knows.
func TestRestoreCombinesAllShards(t *testing.T) {
	const registered = 1 // the version of the bank's declarations at shard 0
	id, later := txnid.New(backupMs, [10]byte{}).WithHome(1, 2), txnid.New(backupMs+1, [10]byte{}).WithHome(1, 2)
	needs := lock.Normalize([]lock.Need{{Key: "bank/k", Mode: lock.X}})
	registry := txn.AppendPutService(nil, &txn.Service{Name: "bank", CommitURL: "http://bank/commit", Operations: []byte("debit")})
	registry = txn.AppendSettleVersion(registry, "bank", 1, registered)
	registry = txn.AppendClaim(registry, &txn.ClaimCmd{ID: id, Request: 2, Whole: true, Needs: needs})

	for _, used := range []uint64{registered, registered + 1} {
		order := txn.AppendBegin(nil, &txn.Begin{
			ID: id, TimeoutMs: 1000, LocalIdleMs: 1000, Foreign: []txn.LockPart{{Shard: 0, Needs: needs}},
			Branches: []txn.BeginBranch{
				{Service: "bank", Generation: 1, Version: used, Ops: [][]byte{{1}}},
				{Service: "db", Generation: 2, Ops: [][]byte{{1}}, Action: &txn.Action{Name: "check", Kind: txn.Check}},
			},
		})
		st := restoredRegistry(t, aBackup(t, registry, order))

		if claim := st.ForeignClaim(id); claim == nil || claim.Request != 1 {
			t.Errorf("the claim is %+v, want one for the home's request 1", claim)
		}
		if e := st.BackupExtents(); len(e) != 2 || e.Lack(id) || !e.Lack(later) {
			t.Errorf("the extents are %v, want two that have %s and lack %s", e, id, later)
		}
		unknown := slices.ContainsFunc(st.Service("bank").Retired, func(declaration []byte) bool { return len(declaration) == 0 })
		if unknown != (used > registered) {
			t.Errorf("the order uses version %d, and the registry has %d: an unknown declaration is retired: %t", used, registered, unknown)
		}
	}
}
