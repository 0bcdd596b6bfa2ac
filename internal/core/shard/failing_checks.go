package shard

import (
	"github.com/assent-tx/assent/internal/core/flow"
	"github.com/assent-tx/assent/internal/core/txn"
	"github.com/assent-tx/assent/internal/protocol/failure"
	"github.com/assent-tx/assent/internal/protocol/reason"
	"github.com/assent-tx/assent/internal/protocol/txnid"
)

// failingChecks tracks a service's checks whose latest call failed. (A check asks whether a client's own database
// transaction has committed.) No timeout ends a transaction whose check keeps failing. The service's general health can
// hide these failures, because a response to any other call resets its failure count.
type failingChecks struct {
	sinceMs map[txnid.ID]uint64 // by transaction, when its check first failed; a transaction has at most one check
	byTime  inDoubt             // the values of sinceMs, sorted
	// outage tracks the consecutive failures of local commits' checks. It is reset when no failing check is left.
	// Otherwise submissions would be rejected forever, because only a retried check can show that the service is back.
	outage flow.Health

	// unanswered has the local commits whose check has been called and has had no response. It reveals a frozen agent
	// long before the calls time out.
	unanswered map[txnid.ID]struct{}
	// instances is how many instances the service had at the latest submission. A service with N instances counts as
	// hanging only once N checks are unanswered. Until then, the next check would go to another instance.
	instances int
	// silentUs is when the service began to look frozen. It is the later of two times: the service's latest response to
	// a check, and the moment at which there were as many unanswered checks as instances of the service.
	silentUs int64
}

// noteLocalCall records that the service is being asked whether the client of transaction id has committed locally.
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

// hanging reports whether the service seems frozen: it has at least as many unanswered checks as it has instances, and
// has responded to no check for flow.OutageUs.
func (f *failingChecks) hanging(nowUs int64) bool {
	return f.awaitsEveryInstance() && nowUs-f.silentUs >= flow.OutageUs
}

// noteLocalCheck records the outcome of a call that asked whether a client has committed locally.
func (f *failingChecks) noteLocalCheck(ev *CallDone, nowUs int64) {
	switch _, definite := localOutcomes[ev.Response]; {
	case definite, ev.StillOpen:
		f.outage.Responded(nowUs)
		f.silentUs = nowUs
		delete(f.unanswered, ev.ID)
	case ev.Cause == failure.Unsent: // the call never left this node's queue, so the service has not failed
	default:
		f.outage.Failed(nowUs, ev.Cause, ev.Reason)
	}
}

// checkDecider rejects a new local commit if the service of the client's database keeps failing checks, the calls that
// ask whether a client has committed. The new transaction would keep its locks at healthy services, and no timeout would
// end it. Checks that hang without failing may only be slow, so they cause a rejection only if failFast is set.
func (s *Shard) checkDecider(service string, failFast bool) *reason.Error {
	p := s.participants.byService[service]
	down := p != nil && (p.checks.outage.Down() || failFast && p.checks.hanging(s.now.MonoUs))
	if !down {
		return nil
	}
	return flow.DeciderDown.RejectFor(flow.User{Service: service}, service)
}

// add records that a transaction's check has failed. Only the time of the first failure is kept.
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

// remove stops tracking a transaction's check. It is idempotent.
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
	a := r.t.Branches[i].Action
	return a != nil && a.Kind == txn.Check
}
