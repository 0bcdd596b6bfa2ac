package lostcommits

import (
	"context"
	"slices"
	"testing"
	"time"

	"github.com/assent-tx/assent/internal/core/txn"
	"github.com/assent-tx/assent/internal/protocol/evidence"
	"github.com/assent-tx/assent/internal/protocol/localcommit"
	"github.com/assent-tx/assent/internal/protocol/txnid"
)

func (w *world) LatestRestore(context.Context) (Restore, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.restore, nil
}

// marksAfter returns small pages.
func (db *database) marksAfter(after string) []evidence.Mark {
	marks := slices.DeleteFunc(slices.Clone(db.marks), func(m evidence.Mark) bool { return m.Transaction <= after })
	return marks[:min(len(marks), 2)]
}

func TestMarksThatTheBackupLacksAreListedUntilResolved(t *testing.T) {
	inWorld(t, func(w *world, db *database) {
		id := func(ms uint64, shard byte) txnid.ID { return txnid.New(ms, [10]byte{1: shard}) }
		w.restore = Restore{
			Backup:  txn.Extents{{ThroughMs: 10, Known: []txnid.ID{id(30, 0)}}, {ThroughMs: 20}},
			Cluster: "ours", Incarnation: 3, RestartedMs: uint64(time.Now().UnixMilli()),
		}
		w.apply(txn.AppendLevel(nil, txn.LevelBackupExtents))
		const url = "http://one.test"
		check := []txn.ServiceAction{{Name: localcommit.PostgreSQLCheck, DoURL: url}}
		w.apply(txn.AppendPutService(nil, &txn.Service{Name: "db", Instance: "one", CommitURL: url, StatusURL: url, Actions: check}))
		if c := w.verify(); !slices.Contains(c.Unverified, marksUnlisted) {
			w.t.Errorf("with an older agent, the comparison is %+v", c)
		}

		old := localcommit.OwnScope("db", "00000002", "ours", "")
		var want []string
		for _, m := range []struct {
			id     txnid.ID
			scope  string
			listed bool
		}{
			{id(15, 0), old, true},
			{id(15, 1), old, false}, // its shard had forgotten it
			{id(30, 0), old, false}, // in the backup
			{id(31, 0), localcommit.Scope("db", "00000001"), true},
			{id(32, 0), localcommit.Scope("other", "00000002"), false},
			{id(33, 0), localcommit.OwnScope("db", "00000002", "theirs", ""), false},
			{id(34, 0), localcommit.OwnScope("db", "00000003", "ours", ""), false},
			{id(35, 0), "", false},
			{id(w.restore.RestartedMs+100, 1), old, true}, // from a clock that was ahead
		} {
			db.marks = append(db.marks, evidence.Mark{Transaction: m.id.String(), Scope: m.scope})
			if m.listed {
				want = append(want, m.id.String())
			}
		}
		w.pass(time.Minute)
		w.expect("a", want...)
		w.restart()
		if problems, _ := w.report(); len(problems) != 1 || problems[0].Unknown != len(want) {
			w.t.Errorf("problems = %+v, want %d unknown commits", problems, len(want))
		}

		w.apply(txn.AppendResolveLost(nil, "db", uint64(len(want))))
		w.pass(time.Minute)
		w.expect("a")
		late := id(w.restore.RestartedMs+101, 0).String()
		db.marks = append(db.marks, evidence.Mark{Transaction: late, Scope: old})
		w.pass(2 * lateMarkAge)
		w.expect("a", late)

		latest := id(w.restore.RestartedMs+102, 0).String()
		db.marks = append(db.marks, evidence.Mark{Transaction: latest, Scope: old})
		w.pass(2 * lateMarkAge)
		w.expect("a", late)
		w.verify()
		w.expect("a", late, latest)
	})
}
