package exhaust

import (
	"github.com/assent-tx/assent/internal/core/shard"
	"github.com/assent-tx/assent/internal/core/txn"
	"github.com/assent-tx/assent/internal/test/sim"
)

// owes reports whether a branch can be settled according to the leader's state.
func (w *world) owes(t, branch int) bool {
	rec := w.nodes[w.leader].sh.State().Get(w.ids[t])
	return rec != nil && branch < len(rec.Branches) && (rec.Branches[branch].Status == txn.BranchFinishing || rec.Revoked != nil)
}

// settle has an operator end a branch at its participant according to the decision, and then report the
// resulting state to the leader.
func (w *world) settle(t, branch int) {
	r := &w.rows[t][branch]
	as := shard.PhaseRollback
	if w.facts[t].decision == sim.Commit {
		as = shard.PhaseCommit
	}
	_, r.outcome = r.outcome.Told(as)
	q := request{token: shard.Token(len(w.requests) + 1), kind: settles, txn: t, node: w.leader, known: true, decided: true}
	w.requests = append(w.requests, q)
	w.step(w.leader, &shard.Settle{
		Token:     q.token,
		ID:        w.ids[t],
		Branch:    uint32(branch),
		Committed: r.outcome == sim.Committed,
		Reason:    "looked at",
		Force:     true,
	})
}
