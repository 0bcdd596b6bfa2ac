package sqlagent

import (
	"slices"
	"strings"

	"github.com/assent-tx/assent/participant"
)

// This file keeps sequences out of the rehearsal that a CHECK requires. That rehearsal runs for every branch, so it
// would use up every second invoice number.

// confirmEffects is what the catalog says about one statement of a confirm.
type confirmEffects struct {
	meetsCheck  bool // it may violate a CHECK
	drawsNumber bool
	needsRows   bool     // it may depend on the rows of an earlier statement without naming their table
	written     []string // its tables, in lower case
}

func (d Dialect) confirmEffects(s templateStatement, tables []Table) confirmEffects {
	hidden := d.callsRoutine(s) || slices.ContainsFunc(tables, Table.hasHiddenEffects) // which tables it writes is unknown
	e := confirmEffects{meetsCheck: hidden, drawsNumber: drawsNumber.Match(d.code(s.SQL)), needsRows: hidden || s.readsGeneratedKey}
	for _, t := range tables {
		onlyInserts := t.Inserts && !t.Updates // an upsert leaves gaps anyway
		e.meetsCheck = e.meetsCheck || t.Updates && t.HasCheck
		e.drawsNumber = e.drawsNumber || onlyInserts && (t.HasSequence || drawsNumber.MatchString(t.Triggers))
		e.needsRows = e.needsRows || s.meetsForeignKey(t)
		e.written = append(e.written, strings.ToLower(t.Name))
	}
	return e
}

// leavesGap reports whether rehearsing a statement of the operation's confirm would leave a gap in a sequence, although
// the file has not accepted gaps with rehearse: true.
func (in invocation) leavesGap(e confirmEffects) bool {
	acceptsGaps := in.rehearse != nil && *in.rehearse
	return e.drawsNumber && !acceptsGaps && in.policy != rehearseNever
}

// canAvoidGaps reports whether checkRehearsal should take the place of a complete rehearsal. A gap does less harm than
// a confirm that fails, so checkRehearsal must omit no statement that may violate a CHECK.
func (p plan) canAvoidGaps() bool {
	if slices.ContainsFunc(p, func(in invocation) bool { return len(in.effects) < len(in.definition.Confirm) }) {
		return false
	}
	omitted := p.omissions()
	return len(omitted) > 0 && !slices.ContainsFunc(omitted, func(o omission) bool { return p[o.operation].effects[o.statement].meetsCheck })
}

// omission is the position of a confirm's statement in a plan.
type omission struct{ operation, statement int }

// omissions returns the statements that checkRehearsal leaves out: those that draw a number from a sequence, and the
// later statements that may depend on them.
func (p plan) omissions() (omitted []omission) {
	var incomplete []string // the tables that the omitted statements write
	for operation, in := range p {
		if in.policy == rehearseNever {
			continue
		}
		for i, s := range in.definition.Confirm {
			named := func(table string) bool { return containsName(strings.ToLower(s.SQL), table) }
			dependent := len(omitted) > 0 && (in.effects[i].needsRows || slices.ContainsFunc(incomplete, named))
			if dependent || in.leavesGap(in.effects[i]) {
				omitted = append(omitted, omission{operation, i})
				incomplete = append(incomplete, in.effects[i].written...)
			}
		}
	}
	return omitted
}

// checkRehearsal rehearses the confirms without their omissions. It leaves deferred constraints alone, because they may
// need the omitted rows.
func (p plan) checkRehearsal() []Step {
	var trial []Step
	omitted := p.omissions()
	for _, step := range p.trialSteps(participant.PhaseCommit, false) {
		if p[step.Index].policy == rehearseNever {
			continue
		}
		kept := 0
		for i := range step.source {
			if !slices.Contains(omitted, omission{step.Index, i}) {
				kept = i + 1
				continue
			}
			step.Statements[i] = Statement{SQL: "SELECT 1"} // a stand-in, because refusals name statements by position
			step.Declared, step.ArgumentTypes = false, ""
		}
		if kept == 0 {
			continue
		}
		step.Statements, step.source, step.advice = step.Statements[:kept], step.source[:kept], wrongRefusal
		trial = append(trial, step)
	}
	if len(trial) == 0 {
		return nil
	}
	return rehearseDecision(trial, true)
}
