package sessions

import (
	"github.com/assent-tx/assent/internal/core/dispatch"
	"github.com/assent-tx/assent/internal/core/shard"
	"github.com/assent-tx/assent/internal/core/txn"
	"github.com/assent-tx/assent/internal/protocol/reason"
)

// This file models an operator who settles some unacknowledged branches. The operator ends the branch at
// the participant according to the decision and then reports the result. This must not be visible to any
// other work in progress at that participant.

// owing randomly schedules the settlement of the outstanding branches of a decided or revoked transaction.
func (w *World) owing(t *txn.Txn) {
	for i := range t.Branches {
		if (t.Branches[i].Status == txn.BranchFinishing || t.Revoked != nil) && w.Chance(w.opt.SettlePct) {
			call := shard.Call{
				Phase: shard.PhaseRollback, ID: t.ID, Branch: uint32(i),
				Request: dispatch.Request{Service: t.Branches[i].Service, OnePhase: t.OnePhase},
			}
			if t.Abort == nil && t.Revoked == nil {
				call.Phase = shard.PhaseCommit
			}
			w.At(w.UpTo(300_000), func() { w.settle(&call) })
		}
	}
}

func (w *World) settle(call *shard.Call) {
	p := w.part(call.Service)
	call.Term = p.terms[call.ID]
	found := p.serve(call)
	if found.Response == shard.Indefinite {
		return
	}
	committed := (call.Phase == shard.PhaseCommit) == (found.Response == shard.Acknowledged)
	w.cluster.Ask(call.ID, func(t shard.Token) shard.Event {
		return &shard.Settle{Token: t, ID: call.ID, Branch: call.Branch, Committed: committed, Reason: "looked at", Force: w.IntN(4) > 0}
	}, func(r *shard.Reply) {
		switch {
		case r == nil:
		case r.Err == nil:
			if v := r.View.Txn.Branches[call.Branch].Settled; v == nil || v.Committed != committed {
				w.Fail("branch %d of %s was not settled as requested: %+v", call.Branch+1, call.ID, r.View.Txn.Branches[call.Branch])
			}
			w.Hit(Settled)
		case r.Err.Code == reason.AlreadySettled:
			w.Fail("%s: %v", call.ID, r.Err)
		}
	})
}
