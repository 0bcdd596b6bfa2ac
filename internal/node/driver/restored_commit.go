package driver

import (
	"context"
	"strconv"

	"github.com/assent-tx/assent/internal/core/shard"
	"github.com/assent-tx/assent/internal/core/txn"
	"github.com/assent-tx/assent/internal/node/lostcommits"
	"github.com/assent-tx/assent/internal/protocol/evidence"
	"github.com/assent-tx/assent/internal/protocol/wire"
)

// A restored cluster resends every commit that was unacknowledged at the time of the backup. The old cluster may have
// finished such a branch after the backup, and the service may have deleted its record since. The service then responds
// "unknown", which normally means that it has lost the branch. If the service's watermark is above the transaction's
// id, the record was merely cleaned up.
//
// The watermark must be read before this cluster ends the branch. Until then, this cluster's calls keep the watermark at or
// below the id, so only the old cluster can have raised it. Afterwards, a lost branch would look like a cleaned-up one.
//
// The result is recorded as a settlement, which every log level supports. A settlement keeps the transaction and its
// payload listed for an operator. That is necessary, because the old cluster may have ended the branch as a hazard.

// maxWatermarkReads limits the attempts to commit a branch from a backup, if the service does not know the branch and
// cannot be asked whether it has merely deleted the old record. After that many attempts, the branch is reported as a
// hazard (a heuristic outcome).
const maxWatermarkReads = 3

// commitOrigin classifies a commit call by how to interpret a participant's response that it does not know the branch.
type commitOrigin uint8

const (
	// ordinaryCommit: if the participant does not know the branch, the branch is reported as a hazard (a heuristic
	// outcome).
	ordinaryCommit commitOrigin = iota
	// restoredCommit: the branch comes from a backup. The cluster before the restore may have ended the branch, and the
	// participant may have deleted its record since.
	restoredCommit
	// remindedCommit: the log already records that the cluster before the restore has ended the branch. The shard still
	// sends the commit, and the response "unknown" counts as an acknowledgment.
	remindedCommit
)

// originOf classifies a call by whether it commits a branch from before a restore. It must run on the shard's loop.
func (r *runner) originOf(c *shard.Call) commitOrigin {
	st := r.sh.State()
	if c.Phase != shard.PhaseCommit || st.RestartedMs() == 0 {
		return ordinaryCommit
	}
	t := st.Get(c.ID)
	if t == nil || t.BeganMs > st.RestartedMs() {
		return ordinaryCommit
	}
	switch settled := t.Branches[c.Branch].Settled; {
	case settled == nil:
		return restoredCommit
	case settled.Reason == wire.EndedByOldClusterReason:
		return remindedCommit
	}
	return ordinaryCommit
}

// excuseCleanedUp changes a participant's response "unknown" to a commit into an acknowledgment, if the cluster before the
// restore had already ended the branch. It may wait for the service and the log, so it must not run on the shard's loop.
func (d *Driver) excuseCleanedUp(service *txn.Service, origin commitOrigin, done *shard.CallDone) {
	if origin == remindedCommit {
		done.Response = shard.Acknowledged
		return
	}
	ctx, cancel := context.WithTimeout(context.Background(), sweepCallTimeout)
	defer cancel()
	states, err := d.readRecords(ctx, service, []lostcommits.RecordRef{{ID: done.ID, Branch: done.Branch + 1}})
	if err == nil && states[0] != evidence.CleanedUp {
		return
	}
	if err == nil {
		_, err = d.Settle(ctx, done.ID.String(), strconv.Itoa(int(done.Branch)+1),
			wire.Settlement{Outcome: outcomeCommitted, Reason: wire.EndedByOldClusterReason, Force: true})
	}
	switch {
	case err == nil:
		done.Response = shard.Acknowledged
	case done.Attempt < maxWatermarkReads:
		done.Response, done.Reason = shard.Indefinite, "the service does not know the branch, and its watermark could not be read"
	}
}
