package exhaust

import (
	"github.com/assent-tx/assent/internal/core/shard"
	"github.com/assent-tx/assent/internal/fault/mutant"
	"github.com/assent-tx/assent/internal/protocol/localcommit"
)

// This file models a sweep or an operator who ends an orphan in any way that the real localcommit.Rule allows. Other
// events may come between the steps:
//
//	look up the transaction --> check, and get a ruling --> commit or roll back

// orphan is the progress of those steps for one branch.
type orphan struct {
	found  bool
	ruling localcommit.Ruling
}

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
		if r.orphan.ruling.Allows(true) {
			add(endOrphan, t, b, int(shard.PhaseCommit))
		}
		if r.orphan.ruling.Allows(false) {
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
	if mutant.On("orphan-silence-is-rollback") && found == "" {
		found = localcommit.RolledBack
	}
	if ruling := localcommit.Rule(r.decidedBy != "", found); ruling.Allows(true) || ruling.Allows(false) {
		r.orphan.ruling = ruling
	}
}

func (r *row) endOrphan(phase shard.Phase) {
	_, r.outcome = r.outcome.Told(phase)
	r.orphan = orphan{}
}
