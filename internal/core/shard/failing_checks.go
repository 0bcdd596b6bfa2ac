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

	// unanswered has the checks of local commits that have been called and have had no response. A frozen agent shows here
	// long before its calls time out.
	unanswered map[txnid.ID]struct{}
	// instances is the service's number of instances at the latest submission. A service with N instances counts as silent
	// only once N checks are unanswered, because the next check would go to another instance.
	instances int
	// silentUs is the later of the latest response and the time when unanswered reached the number of instances.
	silentUs int64
}

// noteLocalCall records that a local commit's check is being called.
func (f *failingChecks) noteLocalCall(id txnid.ID, nowUs int64) {
	if f.unanswered == nil {
		f.unanswered = map[txnid.ID]struct{}{}
	}
	if !f.awaitsEveryInstance() {
		f.silentUs = nowUs
	}
	f.unanswered[id] = struct{}{}
}

func (f *failingChecks) awaitsEveryInstance() bool { return len(f.unanswered) >= max(f.instances, 1) }

// hanging reports whether no check has had a response for as long as failures take to count as an outage.
func (f *failingChecks) hanging(nowUs int64) bool {
	return f.awaitsEveryInstance() && nowUs-f.silentUs >= flow.OutageUs
}

// noteLocalCheck records the outcome of a call of a local commit's check.
func (f *failingChecks) noteLocalCheck(ev *CallDone, nowUs int64) {
	switch _, definite := localOutcomes[ev.Answer]; {
	case definite, ev.StillOpen:
		f.outage.Responded(nowUs)
		f.silentUs = nowUs
		delete(f.unanswered, ev.ID)
	case ev.Unsent: // a wait for a slot is not the service's failure
	default:
		f.outage.Failed(nowUs, ev.Reason)
	}
}

// checkDecider rejects a submission whose check would fail. Such a transaction would keep its locks at healthy
// services, and no timeout would end it. A check that hangs may only be slow, so hanging checks reject only a
// submission with fail_fast.
func (s *Shard) checkDecider(service string, failFast bool) *reason.Error {
	p := s.participants.byService[service]
	down := p != nil && (p.checks.outage.Down() || failFast && p.checks.hanging(s.now.MonoUs))
	if !down {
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
	delete(f.unanswered, id)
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
