package shard

import (
	"github.com/assent-tx/assent/internal/core/flow"
	"github.com/assent-tx/assent/internal/core/txn"
	"github.com/assent-tx/assent/internal/protocol/reason"
	"github.com/assent-tx/assent/internal/protocol/txnid"
)

// failingChecks counts a service's checks whose latest call failed. They need a count of their own: no timeout ends
// their transactions, and any other response resets the service's failures.
type failingChecks struct {
	sinceMs map[txnid.ID]uint64 // when each first failed; a transaction has at most one check
	byTime  inDoubt             // the same times, sorted
	// outage covers the checks of local commits that have failed since one last got a response. It is zero while no
	// check is pending, because only a retry can show that the service is back.
	outage flow.Health
}

// noteLocalCheck records the outcome of a call of a local commit's check.
func (f *failingChecks) noteLocalCheck(ev *CallDone, nowUs int64) {
	switch _, definite := localOutcomes[ev.Answer]; {
	case definite, ev.StillOpen:
		f.outage.Responded(nowUs)
	case ev.Unsent: // a wait for a slot is not the service's failure
	default:
		f.outage.Failed(nowUs, ev.Reason)
	}
}

// checkDecider rejects a submission whose check would fail. It would keep its locks at healthy services with no timeout.
func (s *Shard) checkDecider(service string) *reason.Error {
	p := s.participants.byService[service]
	if p == nil || !p.checks.outage.Down() {
		return nil
	}
	return flow.DeciderDown.RejectFor(flow.User{Service: service}, service)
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
	if len(f.sinceMs) == 0 {
		f.outage = flow.Health{}
	}
}

func (r *run) isCheck(i int) bool {
	a := r.t.Branches[i].Act
	return a != nil && a.Kind == txn.Check
}
