package txn

import (
	"slices"

	"github.com/assent-tx/assent/internal/protocol/reason"
	"github.com/assent-tx/assent/internal/protocol/txnid"
)

// An aborted transaction with a hazard keeps its idempotency key, even once it is resolved, because the operator may have
// completed the work by hand. The operator can instead state that the transaction has had no effect, which frees the key.
// That is possible only while the transaction is in the state: a record in the history never changes.

// MayHaveNoEffect reports whether the transaction has aborted, and its only hazards are branches with an unknown
// outcome. A restored transaction does not qualify, because the old cluster may have committed steps that it lacks.
func (t *Txn) MayHaveNoEffect() bool {
	reported := func(b *Branch) bool {
		return b.Hazard() && (b.Status != BranchHazardUnknown || b.Settled != nil && b.Settled.Committed)
	}
	return t.Status == Aborted && !t.Restored && !t.anyBranch(reported)
}

// KeyFreeable reports whether the transaction holds an idempotency key that an operator can free.
func (t *Txn) KeyFreeable() bool { return t.HoldsKey() && t.MayHaveNoEffect() }

// KeyFreed reports whether an operator has freed the transaction's idempotency key. Nothing else releases the key of a
// transaction with an unknown outcome, and an ended transaction never gains such an outcome.
func (t *Txn) KeyFreed() bool { return t.keyReleased && t.Hazard() && t.MayHaveNoEffect() }

// AppendResolveNoEffect appends a RESOLVE command that also frees the transaction's idempotency key. It may follow an
// ordinary RESOLVE. A replica rejects the record unless MayHaveNoEffect is true, and there is a hazard to close or a key
// to free.
func AppendResolveNoEffect(dst []byte, id txnid.ID, note string) []byte {
	return appendTail(AppendResolve(dst, id, note), len(dst), tail{{tagResolveNoEffect, nil}})
}

func (s *State) applyResolveNoEffect(id txnid.ID, note string) {
	t, listed := s.txns[id], slices.Contains(s.hazards, id)
	switch {
	case t != nil && !t.MayHaveNoEffect():
		s.emit(Effect{Kind: EffectResolved, ID: id, Reason: reason.EffectPossible})
		return
	case t == nil || !listed && !t.HoldsKey():
		s.emit(Effect{Kind: EffectResolved, ID: id, Reason: reason.NotAHazard})
		return
	case !listed:
		s.unkeep(id) // the retention queues must get the copy below
	}
	if t.Resolution != "" {
		note = truncate(t.Resolution + "; " + note)
	}
	t = s.closeHazard(t, note)
	if !listed {
		s.keep(t)
	}
	if t.HoldsKey() {
		s.unindexKey(t)
		t.keyReleased = true
	}
}
