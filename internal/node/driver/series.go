package driver

import (
	"strconv"

	"github.com/assent-tx/assent/internal/core/shard"
	"github.com/assent-tx/assent/internal/core/txn"
	"github.com/assent-tx/assent/internal/protocol/reason"
)

// A counter that first appears with the value 1 hides its first event, because no increase is ever
// observed. Counters whose labels are known in advance are therefore initialized to 0.

// The reasons whose counters are initialized to 0: those for aborts, and those for rejections that depend on the
// coordinator's state rather than on the request alone.
var (
	abortReasons = []reason.Code{
		reason.VotedNo, reason.Timeout, reason.LockTimeout, reason.TooManyWaiters, reason.ClientRollback, reason.Deadlock, reason.Wounded,
		reason.IdleTimeout, reason.ExecuteRefused, reason.ExecuteConflict, reason.ExecutionLost,
		reason.ActionRefused, reason.ActionFailed, reason.CheckRefused, reason.PreparedTooLong, reason.ActionResultUnusable,
	}
	rejectionReasons = []reason.Code{
		reason.Overloaded, reason.TooManyWaiters, reason.IDExpired, reason.IDFromFuture,
		reason.IDConflict, reason.UnknownService, reason.ServiceDraining,
		reason.IdentityMismatch, reason.TooManyServices, reason.StepPending, reason.StepConflict, reason.AlreadyDecided, reason.AlreadyCommitted,
		reason.CommitAsked, reason.OnePhasePending, reason.OutcomeUnknown,
		reason.UpgradePending, reason.NotFound, reason.NotLeader, reason.OutboxFull,
	}
)

// showAll initializes the counters that have no service label.
func (m *Metrics) showAll(shards uint32) {
	for _, why := range abortReasons {
		m.transactions.WithLabelValues("aborted", string(why))
	}
	for _, why := range rejectionReasons {
		m.rejected.WithLabelValues(string(why))
	}
	for _, why := range overloadReasons {
		m.overloads.WithLabelValues(string(why))
	}
	for _, result := range []string{"equal", "diverged"} {
		m.checks.WithLabelValues(result)
	}
	for _, result := range []string{"answered", "refused", "unreachable"} {
		m.forwarded.WithLabelValues(result)
	}
	if shards > 1 {
		for to := range shards {
			m.messages.WithLabelValues(strconv.FormatUint(uint64(to), 10))
		}
	}
}

// showService initializes the counters of a registered service.
func (m *Metrics) showService(name string) {
	if m == nil {
		return
	}
	for _, phase := range []shard.Phase{
		shard.PhasePrepare, shard.PhaseCommit, shard.PhaseRollback, shard.PhaseExecute, shard.PhaseDo, shard.PhaseUndo,
	} {
		m.retries.show(name, phase.String())
	}
	for _, status := range []txn.BranchStatus{txn.BranchHazardUnknown, txn.BranchHazardCommitted, txn.BranchHazardRolledBack} {
		m.hazards.show(name, status.String())
	}
	for _, status := range []txn.BranchStatus{txn.BranchDone, txn.BranchDropped} {
		m.delivered.show(name, status.String())
	}
	m.stuck.show(name)
	m.noKeys.show(name)
}
