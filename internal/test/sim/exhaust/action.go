package exhaust

import (
	"bytes"
	"strconv"

	"github.com/assent-tx/assent/internal/core/shard"
	"github.com/assent-tx/assent/internal/core/txn"
	"github.com/assent-tx/assent/internal/test/sim"
)

// This file models actions in their default order: how services respond to them, and when the coordinator
// may call them.

// branchSet is a bit set with one bit per branch.
type branchSet uint8

func (s branchSet) has(b int) bool { return s&(1<<b) != 0 }

// actionFacts is what the log records about a transaction with actions.
type actionFacts struct {
	started              bool // the first action has started; each response starts the next action
	done, refused, acked branchSet
}

// note processes one line of the log's description, such as "ACTED id branch 2 done".
func (f *actionFacts) note(words []string) {
	branch := func() branchSet { return 1 << (words[3][0] - '1') }
	switch {
	case words[0] == "START":
		f.started = true
	case words[0] == "ACK":
		f.acked |= branch()
	case words[0] == "ACTED" && words[4] == "done":
		f.done |= branch()
	case words[0] == "ACTED":
		f.refused |= branch()
	}
}

// result returns the result that the action of a branch produces.
func result(branch uint32) []byte { return strconv.AppendUint(nil, uint64(branch), 10) }

// act has a service execute a do or an undo. first is the response to a do that the service has not seen
// before.
func (w *world) act(c *call, r *row, first shard.ResponseKind) shard.ResponseKind {
	answer, next := r.outcome.Acted(c.Phase)
	if answer == shard.Indefinite {
		answer, next = first, sim.Done
		if first == shard.Refused {
			next = sim.Refused
		}
	}
	if r.outcome != next && (next == sim.Done || next == sim.Undone) {
		for b := int(c.Branch) + 1; b < len(w.rows[c.txn]); b++ {
			w.unless(w.rows[c.txn][b].outcome != sim.Done, "action %d of t%d is %s while the later action %d is in effect",
				c.Branch+1, c.txn+1, next, b+1)
		}
		w.unless(next == sim.Undone || w.facts[c.txn].rewound || !w.tip.Get(c.ID).Status.Ended() || w.facts[c.txn].decision == sim.Commit,
			"t%d is aborted, and its action %d takes effect", c.txn+1, c.Branch+1)
	}
	r.outcome = next
	return answer
}

// calledAction checks a do or an undo as it is sent.
func (w *world) calledAction(t int, c *shard.Call) {
	actions, f, i := w.cfg.Work[t].Actions, &w.facts[t], int(c.Branch)
	unless := func(ok bool, why string) { w.unless(ok, "%s of branch %d of t%d %s", c.Phase, i+1, t+1, why) }
	unless(actions[i] != nil, "which is not an action")
	unless(len(c.Operations) == 1, "without its payload")
	switch {
	case c.LocalCheck:
		unless(f.mayBeMarked(), "before READY is in the log")
	case c.Phase == shard.PhaseUndo:
		unless(f.decision == sim.Abort, "before ABORT is in the log")
		unless(f.done.has(i) && bytes.Equal(c.Result, result(c.Branch)) || actions[i].Tombstone, "without the response to its do")
		for b := i + 1; b < len(w.rows[t]); b++ {
			unless(w.rows[t][b].outcome == sim.Nothing || f.acked.has(b) || f.refused.has(b), "before the end of a later action is in the log")
		}
	case actions[i].Kind == txn.Retriable:
		unless(f.decision == sim.Commit, "before COMMIT is in the log")
		for b := range w.rows[t] {
			unless(actions[b] != nil || f.acked.has(b) || w.rows[t][b].vote == shard.VoteReadOnly, "before a prepared branch has acknowledged")
		}
	default:
		unless(f.started, "before START is in the log")
		for b := range i {
			vote := w.rows[t][b].vote
			unless(f.done.has(b) || vote == shard.VoteYes || vote == shard.VoteReadOnly, "before its dependencies")
		}
	}
}
