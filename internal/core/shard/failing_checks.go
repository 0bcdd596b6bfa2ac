package shard

import (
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
	outage checkOutage
}

// checkOutage has the times of the first and the latest failure.
type checkOutage struct {
	begun           bool
	firstUs, lastUs int64
}

// deciderOutageUs is how long a service's checks must fail before it decides no new transactions. A restart is shorter.
const deciderOutageUs = 5_000_000

// noteLocalCheck records the outcome of a call of a local commit's check.
func (f *failingChecks) noteLocalCheck(ev *CallDone, nowUs int64) {
	switch _, definite := localOutcomes[ev.Answer]; {
	case definite, ev.StillOpen:
		f.outage = checkOutage{}
	case ev.Unsent: // a wait for a slot is not the service's failure
	case f.outage.begun:
		f.outage.lastUs = nowUs
	default:
		f.outage = checkOutage{begun: true, firstUs: nowUs, lastUs: nowUs}
	}
}

// checkDecider rejects a submission whose check would fail. It would keep its locks at healthy services with no timeout.
func (s *Shard) checkDecider(service string) *reason.Error {
	p := s.participants.byService[service]
	if p == nil || p.checks.outage.lastUs-p.checks.outage.firstUs < deciderOutageUs {
		return nil
	}
	err := reason.New(reason.Overloaded, "make sure that its agent is running and supports decided_by; see assent status",
		"service %q is failing to check local commits", service)
	err.Details = map[string]string{"cause": CauseServiceDown, "service": service}
	err.RetryAfterMs = 1000
	return err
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
		f.outage = checkOutage{}
	}
}

func (r *run) isCheck(i int) bool {
	a := r.t.Branches[i].Act
	return a != nil && a.Kind == txn.Check
}
