package postgres

import (
	"slices"
	"strings"

	"github.com/assent-tx/assent/internal/agent/sqlagent"
)

// The statements here isolate the calls that share a session, as if each call had its own session. Some statements are
// left out in a database whose schema cannot need them. The settings are reset after all hand-written SQL, because any
// function or trigger can change them.

// forgetKeys makes currval and lastval fail instead of returning a key that earlier work has generated in the session.
// It also discards the sequence values that the session has cached. So if schemaFacts.keepsKeys is set, forgetKeys
// precedes only work whose text calls currval or lastval.
const forgetKeys = `DISCARD SEQUENCES`

// restoreModes follows deferConstraints, which also defers the constraints that are initially immediate. PostgreSQL has no
// statement that restores the initial modes, so the block names the constraints of one mode. Each name takes time, so those
// are the deferred ones if they are fewer, and the server accepts all of their names. A name can stand for several constraints
// in its schema, and stays deferred if one of them is initially deferred. The block looks the names up each time, because a
// dropped name would be an error.
const restoreModes = `DO $$DECLARE
	defers boolean := (SELECT 2 * count(*) FILTER (WHERE condeferred) < count(*) FROM pg_catalog.pg_constraint WHERE condeferrable)
		AND NOT EXISTS (SELECT FROM pg_catalog.pg_constraint d JOIN pg_catalog.pg_constraint namesake USING (conname, connamespace)
			WHERE d.condeferred AND NOT (namesake.condeferrable AND has_schema_privilege(connamespace, 'USAGE')));
	names text := (SELECT string_agg(name, ', ') FROM (
		SELECT format('%s.%I', connamespace::regnamespace, conname) AS name FROM pg_catalog.pg_constraint
		WHERE condeferrable AND (condeferred OR NOT defers)
			AND has_schema_privilege(connamespace, 'USAGE') AND NOT pg_is_other_temp_schema(connamespace)
		GROUP BY connamespace, conname HAVING bool_or(condeferred) = defers) AS named);
	BEGIN
		IF defers THEN SET CONSTRAINTS ALL IMMEDIATE; END IF;
		IF names IS NOT NULL THEN EXECUTE 'SET CONSTRAINTS ' || names || CASE WHEN defers THEN ' DEFERRED' ELSE ' IMMEDIATE' END; END IF;
	END$$`

var directReset = []string{resetSettings, groupSettings}

// initialModes returns the statements that must follow deferConstraints, if more work follows in the transaction. They may
// run pending checks, so they must not interrupt a phase.
func (f schemaFacts) initialModes() []string {
	switch {
	case f.someImmediate && f.noDeferred:
		return []string{checkConstraints}
	case f.someImmediate && f.runsBlocks:
		return []string{restoreModes}
	}
	return nil
}

// modesAfter returns initialModes for a step that resets the settings and begins a rehearsal. Such a step without statements
// lies within a rehearsal, whose checks must stay pending.
func (f schemaFacts) modesAfter(step sqlagent.Step) []string {
	if len(step.Statements) == 0 {
		return nil
	}
	return f.initialModes()
}

// forgetsKeysAt reports whether forgetKeys must precede steps[i]. Only the first step of a phase or of a
// rehearsal can need it.
func (f schemaFacts) forgetsKeysAt(steps []sqlagent.Step, i int) bool {
	beginsPhase := !steps[i].Control && (i == 0 || steps[i-1].Control)
	return beginsPhase && slices.ContainsFunc(steps, mayReadKeys) &&
		(!f.keepsKeys || slices.ContainsFunc(steps, sqlagent.Step.ReadsGeneratedKey))
}

// forgetsKeysBefore reports whether forgetKeys must precede the first operations of a branch that does not reserve.
func (f schemaFacts) forgetsKeysBefore(operations []*sqlagent.Operation) bool {
	return !f.keepsKeys || slices.ContainsFunc(operations, func(op *sqlagent.Operation) bool {
		return slices.ContainsFunc(op.Statements, func(s sqlagent.Statement) bool { return sqlagent.ReadsGeneratedKey(s.SQL) })
	})
}

// mayReadKeys reports whether a step may call currval or lastval. It is false for declared changes that run neither a
// trigger nor a column's default.
func mayReadKeys(step sqlagent.Step) bool {
	inserts := func(s sqlagent.Statement) bool { return strings.HasPrefix(s.SQL, "INSERT") }
	return !step.Control && (!step.Contained || slices.ContainsFunc(step.Statements, inserts))
}

// beforeStep returns the statements that precede steps[i] in a group.
func (tx *groupTx) beforeStep(steps []sqlagent.Step, i int) (texts []string) {
	if tx.facts.forgetsKeysAt(steps, i) {
		texts = append(texts, forgetKeys)
	}
	if !tx.facts.noHandlers && len(steps[i].Statements) > 0 {
		texts = append(texts, tx.lift)
	}
	return texts
}

// afterStep returns the statements that follow a step in a group.
func (tx *groupTx) afterStep(step sqlagent.Step) []string {
	if step.ResetsSettings {
		return slices.Concat(tx.reset, tx.facts.modesAfter(step))
	}
	return nil
}

// after returns the statements that end a call's work in a group as a commit would.
func (tx *groupTx) after(w *sqlagent.Work) (texts []string) {
	check := !tx.facts.noDeferrable && slices.ContainsFunc(w.Steps, func(step sqlagent.Step) bool { return len(step.Statements) > 0 })
	if check {
		texts = append(texts, checkConstraints, deferConstraints)
	}
	if slices.ContainsFunc(w.Steps, sqlagent.Step.NeedsReset) {
		texts = append(append(texts, discardTemporary), tx.reset...)
	}
	if check { // after the reset, because the call's role may not see every schema
		texts = append(texts, tx.facts.initialModes()...)
	}
	return texts
}

// beforeCommit returns the statements that precede the COMMIT of a group in which a call has run its own statements.
func (tx *groupTx) beforeCommit() []string {
	// If the schema has changed since its facts were read, the commit itself may run a new deferred trigger with a new handler.
	if tx.facts.noHandlers {
		return []string{checkGroupTimeout, tx.lift}
	}
	return []string{tx.lift, tx.barrier}
}
