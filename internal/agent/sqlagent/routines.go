package sqlagent

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/assent-tx/assent/internal/agent/sqlagent/sqltext"
)

// A query such as SELECT pay($1) may write. Only the database can tell that call from one of a built-in or stable function.
// The agent looks the names up before it registers a file, and again periodically, because a migration may replace a function.
// It ignores schemas, overloads and letter case, so that a doubtful call counts as a write.
//
// Even a stable function writes if it calls a volatile one. Its declaration is trusted only if the operation's keys also
// say that the operation reads.

// calledNames returns, in lower case, the names that precede a parenthesis. Many are keywords or built-in functions.
func (d Dialect) calledNames(statements []templateStatement) (names []string) {
	for _, s := range statements {
		name := ""
		for token := range d.ofChanges().Scan(s.SQL) {
			switch {
			case token.Kind == sqltext.Space, token.IsComment():
			case token.Kind == sqltext.Word:
				name = token.Text
			case token.Kind == sqltext.QuotedName, token.Text[0] == '"': // the second is a name under MySQL's ANSI_QUOTES
				name = token.Unquoted()
			case token.Text == "(" && name != "":
				names, name = append(names, strings.ToLower(name)), ""
			default:
				name = ""
			}
		}
	}
	return names
}

// findRoutines sets template.routine for a file's operations, and reports whether any has changed. Its error wraps ErrUnchecked.
func (in Inspector) findRoutines(ctx context.Context, file operationsFile) (changed bool, err error) {
	callers := slices.DeleteFunc(slices.Collect(maps.Values(file.handWritten())), func(t *template) bool { return t.calls == nil })
	if len(callers) == 0 {
		return false, nil
	}
	ctx, cancel := context.WithTimeout(ctx, checkTimeout)
	defer cancel()
	volatile, stable, err := in.Routines(ctx)
	if err != nil {
		return false, fmt.Errorf("look up the functions that the operations call: %w: %w", ErrUnchecked, err)
	}
	isVolatile, isStable := lowerCaseSet(volatile), lowerCaseSet(stable)
	for _, t := range callers {
		routine := ""
		mayWrite := func(name string) bool { return isVolatile[name] || isStable[name] && !t.locksForReading() }
		if i := slices.IndexFunc(t.calls, mayWrite); i >= 0 {
			routine = t.calls[i]
		}
		changed = changed || routine != t.writingRoutine()
		t.routine.Store(&routine)
	}
	return changed, nil
}

func lowerCaseSet(names []string) map[string]bool {
	set := map[string]bool{}
	for _, name := range names {
		set[strings.ToLower(name)] = true
	}
	return set
}

// writingRoutine returns the function because of which the operation counts as a write, or "".
func (t *template) writingRoutine() string {
	if routine := t.routine.Load(); routine != nil {
		return *routine
	}
	return ""
}

func (t *template) mayWrite() bool { return t.writes || t.verb != "" || t.writingRoutine() != "" }

// couldPassForRead reports whether the coordinator takes the operation for a read, unless it is declared to write.
// That applies only to an operation that can run immediately under shared keys.
func (t *template) couldPassForRead() bool { return t.locksForReading() && !t.reserves() }

// redeclare registers the current file again if findRoutines has found a change.
func (c *Catalog) redeclare(ctx context.Context) {
	if !c.redeclares.Swap(false) {
		return
	}
	if err := c.register(ctx); err != nil && ctx.Err() == nil {
		c.log.Error("cannot register the operations after a change of their functions", "file", c.path, "error", err)
	}
}
