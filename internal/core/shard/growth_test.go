package shard

import (
	"runtime"
	"slices"
	"testing"

	"github.com/assent-tx/assent/internal/core/lock"
	"github.com/assent-tx/assent/internal/core/txn"
)

func allocatedBy(f func()) float64 {
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	f()
	runtime.ReadMemStats(&after)
	return float64(after.TotalAlloc - before.TotalAlloc)
}

// The cost of adding to a collection, and of loading it again, must not depend on its size.
func TestCollectionsGrowLinearly(t *testing.T) {
	act := func(kind txn.ActionKind, delayMs uint64) txn.BeginBranch {
		return txn.BeginBranch{Service: "m", Generation: 1, Ops: [][]byte{[]byte("1")}, Action: &txn.Action{Name: "act", Kind: kind, DelayMs: delayMs}}
	}
	submit := func(branches ...txn.BeginBranch) func(*mailer) {
		return func(m *mailer) { m.submit(&txn.Begin{Branches: branches}) }
	}
	later, now, undoable := act(txn.Retriable, 86_400_000), act(txn.Retriable, 0), act(txn.Undoable, 0)
	prepared := txn.BeginBranch{Service: "m", Generation: 1, Ops: [][]byte{[]byte("1")}}
	for name, add := range map[string]func(*mailer){
		"delayed messages": submit(later, later, later, later),
		"failing messages": func(m *mailer) { submit(now, now, now, now)(m); m.run(1) },
		"open sagas":       submit(undoable, undoable, undoable, undoable),
		"prepared":         submit(prepared),
		"aborted sagas": func(m *mailer) {
			m.step(&Rollback{ID: m.submit(&txn.Begin{Branches: []txn.BeginBranch{undoable, undoable}})})
		},
		"lock waiters": func(m *mailer) {
			m.submit(&txn.Begin{Branches: []txn.BeginBranch{prepared}, Locks: lock.Normalize([]lock.Need{{Key: "m/k", Mode: lock.X}})})
		},
		"checks": func(m *mailer) {
			c := txn.Open{ID: m.newID(), TimeoutMs: 60_000, IdleMs: 60_000, Check: &txn.CheckAction{Service: "m", Generation: 1, Action: "ask"}}
			m.step(&Submit{ID: c.ID, Begin: txn.AppendOpen(nil, &c), Wait: WaitNone})
		},
		"services": func(m *mailer) { m.step(&PutService{Service: &txn.Service{Name: m.newID().String()}}) },
	} {
		t.Run(name, func(t *testing.T) {
			each := func(n int) float64 {
				m := newMailer(t, func(string, int) (CallDone, int64) { return CallDone{}, 1 })
				return allocatedBy(func() {
					for range n {
						add(m)
					}
					var snapshot []byte
					_ = m.sh.State().Capture().Write(func(b []byte) error { snapshot = append(snapshot, b...); return nil })
					if err := m.sh.Restore(snapshot); err != nil {
						t.Fatal(err)
					}
					m.step(&Lead{Term: 1})
				}) / float64(n)
			}
			if few, many := each(240), each(2400); many > 2*few {
				t.Errorf("%.0f bytes for each of 240, %.0f for each of 2,400", few, many)
			}
		})
	}
}

// The leader's work for one response is linear in the number of the transaction's branches, not quadratic.
func TestLongSagasGrowLinearly(t *testing.T) {
	response := func(n int) float64 {
		responses := []CallDone{{Response: VoteYes}, {Response: Executed, Results: [][]byte{nil}}, {Response: Refused}, {Response: Acknowledged}, {Response: Acknowledged}}
		m := newMailer(t, func(_ string, call int) (CallDone, int64) { return responses[call-1], 1 })
		b := txn.Begin{Branches: slices.Repeat([]txn.BeginBranch{{Service: "m", Generation: 1, Ops: [][]byte{nil}, Action: &txn.Action{Kind: txn.Undoable, InOrder: true}}}, n)}
		b.Branches[0].Action = nil
		id := m.submit(&b)
		bytes := allocatedBy(func() { m.run(100) })
		if got := m.sh.State().Get(id).Status; got != txn.Aborted {
			t.Fatalf("the saga is %s", got)
		}
		return bytes
	}
	if few, many := response(100), response(1000); many > 20*few {
		t.Errorf("%.0f bytes with 100 actions, %.0f with 1,000", few, many)
	}
}
