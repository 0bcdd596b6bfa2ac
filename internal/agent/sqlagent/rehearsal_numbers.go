package sqlagent

import (
	"slices"
	"strings"

	"github.com/assent-tx/assent/participant"
)

// This file keeps sequences out of the rehearsal that a CHECK requires. That runs for every branch, so it would use up
// every second invoice number.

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

// leavesGap reports whether rehearsing a statement of the operation's confirm would leave a gap that its file has not accepted.
func (in invocation) leavesGap(e confirmEffects) bool {
	acceptsGaps := in.rehearse != nil && *in.rehearse
	return e.drawsNumber && !acceptsGaps && in.policy != rehearseNever
}

// checkWouldLeaveGap reports whether the confirms need checkRehearsal in the place of a complete one.
func (p plan) checkWouldLeaveGap() bool {
	unknown := slices.ContainsFunc(p, func(in invocation) bool { return len(in.effects) < len(in.definition.Confirm) })
	return !unknown && slices.ContainsFunc(p, func(in invocation) bool { return slices.ContainsFunc(in.effects, in.leavesGap) })
}

// checkRehearsal rehearses the confirms without the statements that draw a number, and without later ones that may depend
// on those. It leaves deferred constraints alone, because they may need the omitted rows.
func (p plan) checkRehearsal() []Step {
	var (
		trial      []Step
		omittedAny bool
		incomplete []string // the tables that omitted statements write
	)
	for _, step := range p.trialSteps(participant.PhaseCommit, false) {
		in := p[step.Index]
		if in.policy == rehearseNever {
			continue
		}
		kept := 0
		for i, s := range step.source {
			named := func(table string) bool { return containsName(strings.ToLower(s.SQL), table) }
			dependent := omittedAny && (in.effects[i].needsRows || slices.ContainsFunc(incomplete, named))
			if !dependent && !in.leavesGap(in.effects[i]) {
				kept = i + 1
				continue
			}
			omittedAny = true
			incomplete = append(incomplete, in.effects[i].written...)
			step.Statements[i] = Statement{SQL: "SELECT 1"} // a refusal names later statements by their position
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
