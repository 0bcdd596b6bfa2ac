package exhaust

import (
	"github.com/assent-tx/assent/internal/core/shard"
	"github.com/assent-tx/assent/internal/test/sim"
)

// row is a participant's durable state for a branch.
type row struct {
	outcome   sim.Outcome        // stays Nothing after a read-only vote, which writes no row
	vote      shard.ResponseKind // the first vote; a deterministic service always repeats it
	token     string             // fencing token of the execution
	endedBy   bool               // the participant ended the branch unilaterally
	executed  int
	decidedBy string // as in the prepare
	fenced    bool   // a restored cluster has called, so calls of the old one are rejected
	orphan    orphanProgress
}

// deliver has the participant execute a call. vote is its vote if it executes the branch for the first
// time. If keep is set, a duplicate of the call stays in the network.
func (w *world) deliver(c *call, vote shard.ResponseKind, keep bool) {
	answer := w.execute(c, vote)
	c.inNetwork, c.delivered = keep, true
	if c.from >= 0 && !c.answered {
		c.answered, c.answer = true, answer
	}
	w.sweep()
}

func (w *world) execute(c *call, vote shard.ResponseKind) shard.ResponseKind {
	r := &w.rows[c.txn][c.Branch]
	if c.LocalCheck {
		return checkAnswers[w.check(c.txn)]
	}
	if c.replaced && r.fenced {
		return shard.Indefinite
	}
	r.fenced = w.restored != nil && !c.replaced
	if c.Action != "" {
		return w.act(c, r, vote)
	}
	answer, next := r.outcome.Told(c.Phase)
	if answer == shard.Indefinite {
		return w.prepare(c, r, vote)
	}
	// A restored cluster cannot know about a read-only vote, or about a commit whose mark is gone.
	f := &w.facts[c.txn]
	unknowable := f.rewound && (r.vote == shard.VoteReadOnly || f.checked == "forgotten")
	w.unless(w.defects || unknowable || !sim.Contradicts(&c.Call, answer), "%s of t%d reaches service %s, where it is %s",
		c.Phase, c.txn+1, c.Service, r.outcome)
	r.outcome = next
	return answer
}

func (w *world) prepare(c *call, r *row, vote shard.ResponseKind) shard.ResponseKind {
	if r.vote != shard.Indefinite { // the branch was read-only, or its row was lost
		vote = r.vote
	}
	r.vote = vote
	if vote != shard.VoteNo {
		w.excludes(c)
	}
	if vote == shard.VoteYes {
		r.token = c.Token
		r.decidedBy = c.DecidedBy
		r.executed++
		w.unless(r.executed == 1 || w.defects, "t%d executed %d times at service %s", c.txn+1, r.executed, c.Service)
	}
	if vote != shard.VoteReadOnly {
		r.outcome = sim.Voted(vote, c.OnePhase)
	}
	return vote
}

// unilateral ends or loses a prepared branch, violating the contract.
func (w *world) unilateral(t, branch int, to sim.Outcome) {
	r := &w.rows[t][branch]
	r.outcome, r.endedBy = to, true
	w.defects = true
}

func (w *world) unless(ok bool, format string, args ...any) {
	if !ok {
		w.fail(format, args...)
	}
}

// sweep removes the calls that are neither in the network nor awaited by a node.
func (w *world) sweep() {
	keep := w.calls[:0]
	for _, c := range w.calls {
		if c.inNetwork || c.from >= 0 {
			keep = append(keep, c)
		}
	}
	w.calls = keep
}
