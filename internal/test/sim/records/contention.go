package records

import (
	"slices"

	"github.com/assent-tx/assent/internal/core/txn"
	"github.com/assent-tx/assent/internal/protocol/reason"
)

const (
	timeoutMs = 1000
	maxClaims = 3
)

var payload = []byte("1")

// contend returns a valid record that keeps a few transactions competing for keys, or nil.
func (g *Generator) contend() []byte {
	var movable []*txn.Txn
	for _, id := range g.State.LiveIDs() {
		if _, _, waits := g.State.Waiting(id, 0); !waits || g.chance(5) {
			movable = append(movable, g.State.Get(id))
		}
	}
	switch {
	case g.State.Paused():
		return g.operate(movable)
	case g.shards > 1 && g.chance(12):
		return g.advanceClaim()
	case g.State.Live() < g.maxOpen && (len(movable) == 0 || g.chance(60)):
		return g.newContender()
	case len(movable) == 0:
		return nil
	}
	return g.advance(pick(g, movable...))
}

// operate settles the decided branches of a paused shard, and then releases the shard.
func (g *Generator) operate(open []*txn.Txn) []byte {
	for _, t := range open {
		if t.Status.Decided() && g.chance(80) {
			return txn.AppendSettle(nil, txn.SettleCmd{ID: t.ID, Branch: finishing(t), Committed: t.Abort == nil})
		}
	}
	return txn.AppendEndPause(nil)
}

func (g *Generator) newContender() []byte {
	id := g.newID(g.NowMs)
	if g.chance(12) {
		branches := []txn.BeginBranch{beginBranch(g.service("a"), nil), beginBranch(g.service("c"), nil)}
		return txn.AppendBegin(nil, &txn.Begin{ID: id, TimeoutMs: timeoutMs, Branches: branches, Locks: g.needs(), Foreign: g.foreignParts()})
	}
	return g.open(id)
}

func (g *Generator) advance(t *txn.Txn) []byte {
	requested := slices.IndexFunc(t.Foreign, func(f txn.Foreign) bool { return !f.Granted })
	switch {
	case t.Status.Decided():
		return txn.AppendAck(nil, txn.Ack{ID: t.ID, Branch: finishing(t), Status: txn.BranchDone})
	case t.Status == txn.Preparing && g.chance(50):
		return g.commit(t)
	case requested >= 0:
		f := &t.Foreign[requested]
		return txn.AppendLocked(nil, txn.Locked{ID: t.ID, Shard: f.Shard, Request: f.Request, Token: uint64(g.intN(50))})
	case t.Status == txn.Preparing, t.WaitsForLocks(), g.chance(5):
		return txn.AppendAbort(nil, txn.AbortCmd{ID: t.ID, Reason: reason.Timeout, Refused: t.OnePhase})
	case g.chance(8), t.CheckBranch() >= 0 && len(t.Steps) > 0:
		return txn.AppendSeal(nil, t.ID)
	}
	c := &txn.Enlist{ID: t.ID, Step: uint32(len(t.Steps) + 1), Locks: g.needs(), Foreign: g.foreignParts()}
	if t.CheckBranch() < 0 && g.chance(g.sagaPct) {
		c.Branches = []txn.EnlistBranch{g.service(pick(g, "a", "c"))}
		c.Ops = []txn.EnlistOp{{Payload: payload, Action: &txn.Action{Name: "charge", Kind: txn.Undoable, Now: true}}}
	}
	return txn.AppendEnlist(nil, c)
}

func (g *Generator) advanceClaim() []byte {
	claims := g.State.ForeignClaims()
	if len(claims) == 0 || len(claims) < maxClaims && g.chance(25) {
		g.strangers++
		return txn.AppendClaim(nil, &txn.ClaimCmd{
			ID: g.stranger(g.strangers), AgeMs: g.NowMs - uint64(g.intN(60)), Request: 1, Whole: g.chance(50), Needs: g.needs(),
		})
	}
	c := g.State.ForeignClaim(pick(g, claims...))
	if g.chance(20) {
		return txn.AppendClaim(nil, &txn.ClaimCmd{ID: c.ID, AgeMs: c.AgeMs, Request: c.Request + 1, Whole: c.OneShot, Needs: g.needs()})
	}
	return txn.AppendRelease(nil, txn.Release{ID: c.ID, Service: rarely(g, "a"), Waiting: g.chance(15)})
}

// finishing returns the first branch of a decided, open transaction that owes its acknowledgment.
func finishing(t *txn.Txn) uint32 {
	return uint32(slices.IndexFunc(t.Branches, func(b txn.Branch) bool { return b.Status == txn.BranchFinishing }))
}
