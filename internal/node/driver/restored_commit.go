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

// A restored cluster repeats the commits that its backup has as unacknowledged. If the old cluster has ended such a branch, the
// service may have cleaned its record up, and then responds "unknown". That is no loss if the service's watermark is above the id.
//
// The watermark must be read before the branch ends here. Until then, this cluster's calls keep the watermark at or below the id,
// so only the old cluster can have raised it. Afterwards a lost branch would look the same.
//
// The result is recorded as a settlement, which every log level has. That keeps the transaction listed with its payload, as it must
// be: the old cluster may have ended the branch as a hazard.

// maxWatermarkReads is the number of attempts of a commit after which a watermark that cannot be read no longer delays the hazard.
const maxWatermarkReads = 3

// commitOrigin says what the response "unknown" to a commit can mean.
type commitOrigin uint8

const (
	ordinaryCommit commitOrigin = iota // the branch is a hazard
	restoredCommit                     // the old cluster may have ended the branch
	remindedCommit                     // the old cluster has ended it, and the shard repeats the commit as for any settled branch
)

// originOf must be called in the shard's loop.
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

// excuseCleanedUp changes the response "unknown" into an acknowledgment if the old cluster had ended the branch. It blocks.
func (d *Driver) excuseCleanedUp(service *txn.Service, origin commitOrigin, done *shard.CallDone) {
	if origin == remindedCommit {
		done.Answer = shard.Acknowledged
		return
	}
	ctx, cancel := context.WithTimeout(context.Background(), sweepCallTimeout)
	defer cancel()
	states, err := d.readRecords(ctx, service, []lostcommits.Wanted{{ID: done.ID, Branch: done.Branch + 1}})
	if err == nil && states[0] != evidence.CleanedUp {
		return
	}
	if err == nil {
		_, err = d.Settle(ctx, done.ID.String(), strconv.Itoa(int(done.Branch)+1),
			wire.Settlement{Outcome: outcomeCommitted, Reason: wire.EndedByOldClusterReason, Force: true})
	}
	switch {
	case err == nil:
		done.Answer = shard.Acknowledged
	case done.Attempt < maxWatermarkReads:
		done.Answer, done.Reason = shard.Indefinite, "the service does not know the branch, and its watermark could not be read"
	}
}
