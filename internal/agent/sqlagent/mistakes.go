package sqlagent

import (
	"cmp"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/assent-tx/assent/internal/protocol/wire"
)

var (
	writingClause = regexp.MustCompile(`(?i)(?:^|[()])\s*(?:insert|update|delete|merge|replace)\s+[^\s(]`)
	routineCall   = regexp.MustCompile(`(?is)^\s*(?:call|select|select\s+\S+\s+(?:from|where))\s+([\w.]+)\s*\(`)
	quotedName    = regexp.MustCompile("\"[\\w -]+\"|`[\\w -]+`")
	builtIn       = regexp.MustCompile(
		`(?i)^(?:(?:pg|jsonb?|array|bool|date|to)_.*|.*_agg|set_config|current_setting|sleep|unnest|now|extract|` +
			`not|exists|distinct|case|cast|convert|coalesce|nullif|if|ifnull|greatest|least|count|sum|min|max|avg|every|group_concat|row_to_json|` +
			`abs|round|floor|ceil|length|concat|lower|upper|trim|substr|substring)$`)
)

// givenPhases distinguishes a phase that is written as an empty list from one that is absent.
type givenPhases struct{ reserve, confirm, cancel bool }

// warnAboutMistakes reports the parameters and phases that an operation's author may have forgotten.
func (p *parser) warnAboutMistakes(t *template, name string, line int, given givenPhases) {
	reads := t.onlyReads()
	for _, param := range t.params {
		switch {
		case t.uses(param.name):
		case t.reserves() && !reads && !given.confirm:
			p.warnOfLoss(line, "operation %s has no confirm, and nothing uses its parameter %s: add the confirm, or remove the parameter",
				name, param.name)
		default:
			p.warn(line, "nothing uses the parameter %s of operation %s: add it to the args of a statement, or remove it", param.name, name)
		}
	}
	switch {
	case !reads || !slices.ContainsFunc(t.allStatements, p.writes):
	case slices.ContainsFunc(t.Locks, func(l wire.DeclaredLock) bool { return l.Mode == wire.Update }):
		// The mode's name suggests that it suits an UPDATE statement.
		p.warnOfLoss(line, "operation %s writes under the mode update, which does not wait for the key's readers: "+
			"use exclusive, and keep update for the read before a write", name)
	default:
		p.warnOfLoss(line, "operation %s writes, but all its keys are shared, so it counts as a read, which a savepoint's rollback "+
			"may leave in place: add an exclusive key for what it writes", name)
	}
	if !t.reserves() {
		return
	}
	// A row that names its transaction is usually pending, and waits for a confirm.
	if !given.confirm && t.uses(transactionArgument) && slices.ContainsFunc(t.statements, p.writes) {
		p.warnOfLoss(line, "operation %s has no confirm, so what reserve writes stays as it is after a commit: "+
			"add one, or write confirm: [] if you mean that", name)
	}
	const addCancel = "stays after an abort: add one, or write cancel: [] if you mean that"
	const noReserve = "operation %s has a cancel but no reserve, so an abort changes the database: " +
		"add one, or write reserve: [] if you mean that"
	switch {
	case !given.reserve && slices.ContainsFunc(t.definition.Cancel, p.writes):
		p.disable(t, line, noReserve, name)
	case !given.reserve && len(t.definition.Cancel) > 0:
		p.warnOfLoss(line, noReserve, name)
	case given.cancel:
	case slices.ContainsFunc(t.statements, p.writes):
		p.disable(t, line, "operation %s has no cancel, so what reserve writes "+addCancel, name)
	case !reads && slices.ContainsFunc(t.statements, p.dialect.callsRoutine):
		p.warnOfLoss(line, "operation %s has no cancel, so whatever the function in reserve writes "+addCancel, name)
	}
}

// warnOfLoss warns about a mistake that can lose data. The coordinator reports an operation's first such
// warning as a finding.
func (p *parser) warnOfLoss(line int, format string, args ...any) {
	p.warn(line, format, args...)
	p.risk = cmp.Or(p.risk, fmt.Sprintf("line %d: %s", line, fmt.Sprintf(format, args...)))
}

// disable warns about a mistake with which every abort leaves wrong data, and keeps the operation from taking new work.
// The file still loads, because the agent must confirm and cancel the reservations that exist.
func (p *parser) disable(t *template, line int, format string, args ...any) {
	p.warn(line, format, args...)
	t.missingPhase = fmt.Sprintf("line %d: %s", line, fmt.Sprintf(format, args...))
}

func (p *parser) writes(s templateStatement) bool { return writingClause.Match(p.dialect.code(s.SQL)) }

// callsRoutine reports whether a statement begins with a call of the user's own routine, as SELECT hold($1) does.
func (d Dialect) callsRoutine(s templateStatement) bool {
	unquoted := quotedName.ReplaceAllString(s.SQL, "name")
	match := routineCall.FindSubmatch(d.code(unquoted))
	return match != nil && !builtIn.Match(match[1])
}

// onlyReads reports whether the operation is meant to read, because all of its keys are locked for reading.
func (t *template) onlyReads() bool {
	return len(t.Locks) > 0 && !slices.ContainsFunc(t.Locks, func(l wire.DeclaredLock) bool { return !isForReading(l) })
}

// isForReading reports whether other transactions may be reading the key while the lock is held.
func isForReading(l wire.DeclaredLock) bool { return l.Mode == wire.Shared || l.Mode == wire.Update }

// uses reports whether a statement or a lock names a parameter.
func (t *template) uses(param string) bool {
	return slices.ContainsFunc(t.allStatements, func(s templateStatement) bool { return slices.Contains(s.Params, param) }) ||
		slices.ContainsFunc(t.Locks, func(l wire.DeclaredLock) bool { return strings.Contains(l.Key, "{"+param+"}") })
}

// risks returns the warning of each operation that runs, although it can lose data.
func (f operationsFile) risks() map[string]string {
	risks := map[string]string{}
	for name, t := range f {
		if t.risk != "" && t.missingPhase == "" {
			risks[name] = t.risk
		}
	}
	return risks
}

// missingPhases returns the warning of each operation that is disabled because it lacks its reserve or its cancel.
func (f operationsFile) missingPhases() map[string]string {
	warnings := map[string]string{}
	for name, t := range f {
		if t.missingPhase != "" {
			warnings[name] = t.missingPhase
		}
	}
	return warnings
}

// unsafeOperations returns the warning of each operation that can lose data.
func (c *Catalog) unsafeOperations() map[string]string {
	if c == nil {
		return nil
	}
	return c.versions.Load().current.risks()
}
