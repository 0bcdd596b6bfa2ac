package exhaust

import (
	"github.com/assent-tx/assent/internal/core/shard"
	"github.com/assent-tx/assent/internal/protocol/localcommit"
	"github.com/assent-tx/assent/internal/protocol/orphan"
)

// This file models a sweep or an operator who ends an orphan in any way that localcommit.Rule and package orphan allow.
// The deciding database may be silent meanwhile. Other events may come between the steps:
//
//	look up the transaction --> check, and get a ruling --> commit or roll back

// orphanProgress is the progress of those steps for one branch.
type orphanProgress struct {
	found  bool
	ruling localcommit.Ruling
}

// ending assumes that the id has expired, because no state leaves more choices to an operator.
func ending(r localcommit.Ruling) orphan.Ending { return orphan.Next(orphan.Expired, r) }

func (w *world) orphanChoices(t, b int, add func(choiceKind, int, int, int)) {
	switch r := &w.rows[t][b]; {
	case !r.orphan.found:
		if w.facts[t].rewound && !w.facts[t].begun && r.outcome.InDoubt() {
			add(findOrphan, t, b, 0)
		}
	case r.orphan.ruling == "":
		add(missCheck, t, b, 0)
		if !w.checkWaits(t) {
			add(checkOrphan, t, b, 0)
		}
	default:
		if ending(r.orphan.ruling).MayCommit {
			add(endOrphan, t, b, int(shard.PhaseCommit))
		}
		if ending(r.orphan.ruling).MayRollBack {
			add(endOrphan, t, b, int(shard.PhaseRollback))
		}
	}
}

// checkOrphan calls the check if the branch names its deciding service. Otherwise it only looks for a mark.
func (w *world) checkOrphan(t, b int) {
	r := &w.rows[t][b]
	switch {
	case r.decidedBy == services[database]:
		r.rule(w.check(t))
	case w.locals[t].row == localcommit.Committed:
		r.rule(localcommit.Committed)
	default:
		r.rule("")
	}
}

// rule records the ruling on an orphan. After one that allows nothing, the check is repeated.
func (r *row) rule(found localcommit.Result) {
	if ruling := localcommit.Rule(r.decidedBy != "", found); ending(ruling).MayCommit || ending(ruling).MayRollBack {
		r.orphan.ruling = ruling
	}
}

func (r *row) endOrphan(phase shard.Phase) {
	_, r.outcome = r.outcome.Told(phase)
	r.orphan = orphanProgress{}
}
