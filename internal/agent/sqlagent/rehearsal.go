package sqlagent

import (
	"context"
	"database/sql"
	"errors"
	"slices"
	"strings"

	"github.com/assent-tx/assent/internal/protocol/wire"
	"github.com/assent-tx/assent/participant"
)

// A rehearsal runs statements behind a savepoint and undoes them, to find a reason for refusing the branch before the
// vote. A prepare has up to three rehearsals, shown here in brackets for two operations:
//
//	[reserve 0, confirm 0, reserve 1, confirm 1]   reserve 0, reserve 1   [confirm 0, confirm 1]   [cancel 1, cancel 0]

var (
	beginRehearsal = &Operation{Statements: []Statement{{SQL: "SAVEPOINT assent_rehearsal"}}}
	undoRehearsal  = &Operation{
		Statements: []Statement{{SQL: "ROLLBACK TO SAVEPOINT assent_rehearsal"}, {SQL: "RELEASE SAVEPOINT assent_rehearsal"}},
	}
	checkDeferred = &Operation{Statements: []Statement{{SQL: "SET CONSTRAINTS ALL IMMEDIATE"}, {SQL: "SET CONSTRAINTS ALL DEFERRED"}}}

	decisions = [...]participant.Phase{participant.PhaseCommit, participant.PhaseRollback}
)

func rehearse(steps []Step) []Step {
	steps = slices.Concat([]Step{{Operation: beginRehearsal, Control: true}}, steps, []Step{{Operation: undoRehearsal, Control: true}})
	for i := range steps {
		steps[i].rehearsed = true
		steps[i].NeedsRows = false
	}
	return steps
}

// wrongRefusal is the advice in a refusal that a rehearsal of values has caused.
const wrongRefusal = "this was a rehearsal: if the statement would succeed after the decision, add rehearse: false to its operation"

// prepareSteps returns reserveSteps with the rehearsals that the branch needs.
func (p plan) prepareSteps(onePhase, mayDefer bool) []Step {
	steps := p.reserveSteps(onePhase)
	dependent := p.dependsOnOwnConfirm()
	if dependent {
		steps = append(rehearse(p.sequentialSteps(onePhase)), steps...)
	}
	if onePhase { // in a one-phase commit, the real confirms run before the vote
		return steps
	}
	for _, phase := range decisions {
		// One confirm can break the expectation of the next, which sequentialSteps leaves unchecked.
		strict := dependent && phase == participant.PhaseCommit
		if !strict && !slices.ContainsFunc(p, func(in invocation) bool { return in.needsRehearsal(phase) }) {
			if phase == participant.PhaseCommit && slices.ContainsFunc(p, func(in invocation) bool { return in.policy == rehearseForCheck }) {
				steps = append(steps, p.checkRehearsal()...)
			}
			continue
		}
		if mayDefer {
			// Check deferred constraints first, or the rehearsal would be blamed for a violation by the reserves.
			steps = append(steps, Step{Operation: checkDeferred, Control: true})
		}
		steps = append(steps, p.decisionRehearsal(phase, strict, mayDefer)...)
	}
	return steps
}

// decisionRehearsal returns the rehearsal of a decision. Unless strict is set, it only tests values.
func (p plan) decisionRehearsal(phase participant.Phase, strict, mayDefer bool) []Step {
	trial := slices.DeleteFunc(p.trialSteps(phase, strict), func(s Step) bool { return !strict && p[s.Index].policy == rehearseNever })
	advice := ""
	if !strict && slices.ContainsFunc(trial, func(s Step) bool { return p[s.Index].handWritten }) {
		advice = wrongRefusal
	}
	for i := range trial {
		trial[i].proves = phase
		if p[trial[i].Index].handWritten {
			trial[i].advice = advice
		}
	}
	if mayDefer {
		trial = append(trial, Step{Operation: &Operation{Statements: checkDeferred.Statements, advice: advice}, Control: true})
	}
	return rehearseDecision(trial, !strict)
}

// rehearseDecision is like rehearse, for steps that will later run as a phase of their own.
func rehearseDecision(trial []Step, optional bool) []Step {
	trial = rehearse(trial)
	trial[0].ResetsSettings = true
	trial[0].Optional = optional
	return trial
}

// runPrepare runs the steps of a prepare outside a group. A lock timeout in a rehearsal of values does not refuse the
// branch: the rehearsal has found nothing wrong, and the lock may belong to another branch of the same transaction.
// Such a rehearsal is undone, and proves nothing.
func (r *Reservations) runPrepare(ctx context.Context, tx *sql.Tx, locks KeyLocks, steps []Step) (results []Result, err error) {
	for len(steps) > 0 {
		part := steps
		if next := slices.IndexFunc(steps[1:], func(s Step) bool { return s.Optional }); next >= 0 {
			part = steps[:1+next]
		}
		more, err := r.engine.RunAlone(ctx, tx, locks, part)
		if no, isVote := errors.AsType[*voteError](err); isVote && no.class == ClassLockTimeout && part[0].Optional {
			// This fails if the server has rolled back more than the statement.
			if _, undoing := r.engine.RunAlone(ctx, tx, nil, []Step{{Operation: undoRehearsal, Control: true}}); undoing == nil {
				more, err = slices.Repeat([]Result{{missed: true}}, len(part)), nil
			}
		}
		if err != nil {
			return nil, err
		}
		results, steps, locks = append(results, more...), steps[len(part):], nil
	}
	return results, nil
}

// sequentialSteps returns the work of the operations as if each committed before the next began. The confirms have
// no expectations, because they may rely on the later reserves.
func (p plan) sequentialSteps(onePhase bool) (steps []Step) {
	confirms := p.trialSteps(participant.PhaseCommit, false)
	// In a one-phase commit, the confirms really run under the settings of the reserves.
	separate := !onePhase && slices.ContainsFunc(p, func(in invocation) bool { return len(settingsIn(in.allStatements)) > 0 })
	var ofReserves, ofConfirms settingSteps
	for i, reserve := range p.reserveSteps(false) {
		if !separate {
			steps = append(steps, reserve, confirms[i])
			continue
		}
		steps = append(steps, ofReserves.before(reserve)...)
		steps = append(steps, ofConfirms.before(confirms[i])...)
		ofReserves.add(p[i], reserve)
		ofConfirms.add(p[i], confirms[i])
	}
	return steps
}

// trialSteps returns the work of a decision. Unless strict is set, it removes the expectations, because they describe
// the rows at the time of the decision.
func (p plan) trialSteps(phase participant.Phase, strict bool) []Step {
	steps := p.endSteps(phase)
	if strict {
		return steps
	}
	for _, step := range steps {
		for i := range step.Statements {
			step.Statements[i].Expect = nil
		}
	}
	return steps
}

// dependsOnOwnConfirm reports whether an operation shares a key with an earlier operation that has a confirm, in modes
// that together are exclusive. The later operation's reserve would not see the effect of that confirm. A key includes
// the keys below it.
func (p plan) dependsOnOwnConfirm() bool {
	if len(p) < 2 {
		return false
	}
	earlier := map[wire.LockMode]*keyTree{wire.Exclusive: {}, wire.Shared: {}, wire.Update: {}, wire.Commute: {}}
	for _, in := range p {
		for _, lock := range in.locks {
			for mode, keys := range earlier {
				exclusive := mode != lock.Mode || mode == wire.Exclusive || mode == wire.Update
				if exclusive && keys.overlaps(lock.Key) {
					return true
				}
			}
		}
		if len(in.definition.Confirm) == 0 {
			continue
		}
		for _, lock := range in.locks {
			earlier[lock.Mode].add(lock.Key)
		}
	}
	return false
}

// keyTree is a set of keys.
type keyTree struct {
	nodes map[string]bool // true for a key in the set; false for a key that is only an ancestor of such a key
}

func (t *keyTree) add(key string) {
	if t.nodes == nil {
		t.nodes = map[string]bool{}
	}
	t.nodes[key] = true
	for key != wire.WholeService {
		key = parentKey(key)
		if _, known := t.nodes[key]; !known {
			t.nodes[key] = false
		}
	}
}

// overlaps reports whether key is a member, or is above or below one.
func (t *keyTree) overlaps(key string) bool {
	_, found := t.nodes[key]
	for !found && key != wire.WholeService {
		key = parentKey(key)
		found = t.nodes[key]
	}
	return found
}

func parentKey(key string) string {
	if at := strings.LastIndexByte(key, '/'); at > 0 {
		return key[:at]
	}
	return wire.WholeService
}
