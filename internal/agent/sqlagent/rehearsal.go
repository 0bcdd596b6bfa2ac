package sqlagent

import (
	"slices"
	"strings"

	"github.com/assent-tx/assent/internal/protocol/wire"
	"github.com/assent-tx/assent/participant"
)

// A rehearsal runs statements behind a savepoint and undoes them, to find a reason for refusing the branch while that
// is still possible. A prepare has up to three, shown here in brackets for two operations:
//
//	[reserve 0, confirm 0, reserve 1, confirm 1]   reserve 0, reserve 1   [confirm 0, confirm 1]   [cancel 1, cancel 0]

var (
	beginRehearsal = &Operation{Statements: []Statement{{SQL: "SAVEPOINT assent_rehearsal"}}}
	undoRehearsal  = &Operation{Statements: []Statement{{SQL: "ROLLBACK TO SAVEPOINT assent_rehearsal"}, {SQL: "RELEASE SAVEPOINT assent_rehearsal"}}}
	checkDeferred  = &Operation{Statements: []Statement{{SQL: "SET CONSTRAINTS ALL IMMEDIATE"}, {SQL: "SET CONSTRAINTS ALL DEFERRED"}}}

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

// prepareSteps returns reserveSteps with the rehearsals that the branch needs.
func (p plan) prepareSteps(onePhase, mayDefer bool) []Step {
	steps := p.reserveSteps(onePhase)
	dependent := p.dependsOnOwnConfirm()
	if dependent {
		steps = append(rehearse(p.sequentialSteps()), steps...)
	}
	if onePhase { // its confirms precede the vote anyway
		return steps
	}
	var endOfPhase []Step
	if mayDefer {
		endOfPhase = []Step{{Operation: checkDeferred, Control: true}}
	}
	for _, phase := range decisions {
		// One confirm can break the expectation of the next, which sequentialSteps leaves unchecked.
		strict := dependent && phase == participant.PhaseCommit
		if !strict && !slices.ContainsFunc(p, func(in invocation) bool { return !in.isProven(phase) }) {
			continue
		}
		trial := p.trialSteps(phase, strict)
		for i := range trial {
			trial[i].proves = phase
		}
		steps = slices.Concat(steps, endOfPhase, rehearse(append(trial, endOfPhase...)))
	}
	return steps
}

// sequentialSteps returns the work of the operations as if each committed before the next began. The confirms have
// no expectations, because they may rely on the later reserves.
func (p plan) sequentialSteps() (steps []Step) {
	confirms := p.trialSteps(participant.PhaseCommit, false)
	for i, reserve := range p.reserveSteps(false) {
		steps = append(steps, reserve, confirms[i])
	}
	return steps
}

// trialSteps returns the work of a decision. Unless strict is set, it has no expectations, which are about the rows at
// the time of the decision.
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

// dependsOnOwnConfirm reports whether an operation shares a key with an earlier one that has a confirm, in modes that
// together are exclusive. Its reserve would not see that confirm. A key includes the keys below it.
func (p plan) dependsOnOwnConfirm() bool {
	if len(p) < 2 {
		return false
	}
	earlier := map[wire.LockMode]*keyTree{wire.Exclusive: {}, wire.Shared: {}, wire.Commute: {}}
	for _, in := range p {
		for _, lock := range in.locks {
			for mode, keys := range earlier {
				exclusive := mode != lock.Mode || mode == wire.Exclusive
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
	nodes map[string]bool // true for a member, and false for any other ancestor of one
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
