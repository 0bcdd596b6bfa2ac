package shard

import (
	"github.com/assent-tx/assent/internal/txn"
	"github.com/assent-tx/assent/internal/txnid"
)

// failingChecks counts a service's checks whose latest call failed. They need a count of their own: no timeout ends
// their transactions, and any other response resets the service's failures.
type failingChecks struct {
	sinceMs map[txnid.ID]uint64 // when each first failed; a transaction has at most one check
	byTime  inDoubt             // the same times, sorted
}

// add is idempotent.
func (f *failingChecks) add(id txnid.ID, nowMs uint64) {
	if _, known := f.sinceMs[id]; known {
		return
	}
	if f.sinceMs == nil {
		f.sinceMs = map[txnid.ID]uint64{}
	}
	f.sinceMs[id] = nowMs
	f.byTime.add(nowMs, 1)
}

// remove is idempotent.
func (f *failingChecks) remove(id txnid.ID) {
	if ms, known := f.sinceMs[id]; known {
		delete(f.sinceMs, id)
		f.byTime.add(ms, -1)
	}
}

func (r *run) isCheck(i int) bool {
	a := r.t.Branches[i].Act
	return a != nil && a.Kind == txn.Check
}
