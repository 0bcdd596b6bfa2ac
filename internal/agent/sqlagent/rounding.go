package sqlagent

import (
	"context"
	"fmt"
	"slices"

	"github.com/assent-tx/assent/participant"
)

// A column that rounds can create money: a transfer of 0.005 leaves the payer's 100.00 unchanged, and raises the payee's to
// 100.01. A statement does not show which columns a number reaches, because a trigger or a function may store the number
// anywhere. So an operation that writes is disabled unless each of its numbers has a scale.

const scaleAdvice = "declare its decimal places, as in {type: number, scale: 2}, or allow any double with scale: 400"

var errUndescribed = fmt.Errorf("%w: the agent is checking the types of the operation's placeholders", participant.ErrOverloaded)

// roundingProblems returns a problem for each parameter that the operation may round.
func (t *template) roundingProblems(name string) (problems []string) {
	if !t.mayWrite() {
		return nil
	}
	numeric := t.numeric.Load()
	for i := range t.params {
		p, flaw := &t.params[i], "is a number without a scale"
		if numeric != nil && slices.Contains(*numeric, p.name) {
			flaw = "is a " + p.Name + ", but the database reads it as a number"
		} else if !p.lacksScale || !t.binds(p.name) {
			continue
		}
		problem := fmt.Sprintf("line %d: parameter %.64q of %s %s, so a write may round it: %s", p.line, p.name, name, flaw, scaleAdvice)
		if routine := t.writingRoutine(); routine != "" {
			problem += fmt.Sprintf("; if the function %s only reads, add writes: false", routine)
		}
		problems = append(problems, problem)
	}
	return problems
}

// isText reports whether a parameter could carry a number as text, and so without a scale.
func (t *template) isText(name string) bool {
	return slices.ContainsFunc(t.params, func(p param) bool { return p.name == name && (p.Name == "string" || p.Name == "json") })
}

func (t *template) bindsText(s templateStatement) bool {
	return slices.ContainsFunc(s.Params, t.isText)
}

// mustDescribe reports whether findNumericText has yet to look at an operation. The parameters of a declared change already
// have the types of their columns.
func (in Inspector) mustDescribe(t *template) bool {
	return in.NumericPlaceholders != nil && t.numeric.Load() == nil && !t.isDerived() && slices.ContainsFunc(t.allStatements, t.bindsText)
}

// findNumericText sets t.numeric. The server must have accepted the operation's statements.
func (in Inspector) findNumericText(ctx context.Context, t *template) error {
	var found []string
	for _, s := range t.allStatements {
		if !in.mustDescribe(t) || !t.bindsText(s) {
			continue
		}
		numeric, err := in.NumericPlaceholders(ctx, s.SQL)
		if err != nil {
			return fmt.Errorf("line %d: %w: %w", s.line, ErrUnchecked, err)
		}
		for i, name := range s.Params {
			if slices.Contains(numeric, i) && t.isText(name) {
				found = append(found, name)
			}
		}
	}
	t.numeric.CompareAndSwap(nil, &found)
	return nil
}

// logRounding logs each operation that roundingProblems has disabled or enabled since the last call, and reports whether
// there is one. The caller must hold c.deriving.
func (c *Catalog) logRounding(file operationsFile) (changed bool) {
	for name, t := range file { // order does not matter: each has its own entry in the log
		problems := t.roundingProblems(name)
		if slices.Equal(problems, t.logged) {
			continue
		}
		if changed, t.logged = true, problems; len(problems) == 0 {
			c.log.Info("an operation is enabled again", "file", c.path, "operation", name)
		} else {
			c.log.Error("an operation is disabled until the file or the database is corrected", "file", c.path, "error", problems[0])
		}
	}
	return changed
}
