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

func (p *param) scaleAdvice() string {
	kind := "number"
	if p.List {
		kind = `"number[]"`
	}
	advice := "declare its decimal places, as in {type: " + kind + ", scale: 2}, or allow any double with scale: 400"
	if p.Name == "string" {
		advice += "; if it is no amount and may be NaN, cast its placeholder to text first"
	}
	return advice
}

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
		problem := fmt.Sprintf("line %d: parameter %.64q of %s %s, so a write may round it: %s", p.line, p.name, name, flaw, p.scaleAdvice())
		if routine := t.writingRoutine(); routine != "" {
			problem += fmt.Sprintf("; if the function %s only reads, add writes: false", routine)
		} else if t.verb != "" {
			problem += fmt.Sprintf("; if its %.32s only reads, add writes: false", t.verb)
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

// mustDescribe reports whether findNumericText has yet to look at an operation.
func (in Inspector) mustDescribe(t *template) bool { return t.numeric.Load() == nil && in.describes(t) }

// describes reports whether an operation has placeholders to look at. The parameters of a declared change already have the
// types of their columns.
func (in Inspector) describes(t *template) bool {
	return in.NumericPlaceholders != nil && !t.isDerived() && slices.ContainsFunc(t.allStatements, t.bindsText)
}

// findNumericText sets t.numeric. The server must have accepted the operation's statements.
func (in Inspector) findNumericText(ctx context.Context, t *template) error {
	var found []string
	for _, s := range t.allStatements {
		if !in.describes(t) || !t.bindsText(s) {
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
	t.numeric.Store(&found)
	return nil
}

// refreshNumericText repeats findNumericText, because a migration may turn a text column into a numeric one. An operation
// that cannot be described now keeps its last result.
func (in Inspector) refreshNumericText(ctx context.Context, file operationsFile) {
	ctx, cancel := context.WithTimeout(ctx, minDeriveInterval) // a locked table must not delay the derived operations for long
	defer cancel()
	for _, t := range file { // the random order gives each operation its turn before the timeout
		if t.mayWrite() && t.numeric.Load() != nil {
			_ = in.findNumericText(ctx, t) // a call of the operation reports the same error
		}
	}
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
