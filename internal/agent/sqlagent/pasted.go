package sqlagent

import (
	"context"
	"maps"
	"slices"
	"strings"
)

// A user may paste what --check prints, and deploy it to a database on which no declaration has created the agent's tables.

// mentions reports whether a statement of the operation names one of the agent's tables.
func (t *template) mentions(table string) bool {
	return slices.ContainsFunc(t.allStatements, func(s templateStatement) bool { return strings.Contains(s.SQL, table) })
}

// createFor tries to create the tables that a hand-written operation names. If the role may not create them, the later
// check of the operation's statements fails.
func (f FactTables) createFor(ctx context.Context, dialect Dialect, t *template) error {
	names := dialect.ofChanges()
	if t.mentions(names.FactTable()) || t.mentions(names.IncidentTable()) {
		if _, err := f.Usable(ctx, true); err != nil {
			return err
		}
	}
	if !t.mentions(names.HoldTable()) {
		return nil
	}
	state, err := f.Holds.find(ctx, dialect)
	if err == nil && state != tableLost {
		_, err = f.Holds.State(ctx, true)
	}
	return err
}

// missingFor returns the missing tables that the statements of a file need, and that an agent would create. It ignores
// errors, because later checks report them.
func (f FactTables) missingFor(ctx context.Context, dialect Dialect, file operationsFile) []string {
	names, templates := dialect.ofChanges(), slices.Collect(maps.Values(file))
	needed := slices.DeleteFunc([]string{names.HoldTable(), names.FactTable(), names.IncidentTable()}, func(table string) bool {
		isDeclared := table == names.HoldTable() && hasVariants(file.sources())
		return !isDeclared && !slices.ContainsFunc(templates, func(t *template) bool { return t.mentions(table) })
	})
	if len(needed) == 0 {
		return nil
	}
	// Only the lookup of the table of holds can tell a missing table from a missing privilege. If that table is lost
	// and the file declares a hold, derive reports the loss.
	if state, _ := f.Holds.find(ctx, dialect); state != TableCreatable && (state != tableLost || !hasVariants(file.sources())) {
		return nil
	}
	if hasFacts, _ := f.Usable(ctx, false); hasFacts {
		return slices.DeleteFunc(needed, func(table string) bool { return table != names.HoldTable() })
	}
	return needed
}

// exceptOn wraps check, so that statements which name the table pass unchecked. It is for --check, which
// creates no tables.
func exceptOn(table string, check CheckFunc) CheckFunc {
	return func(ctx context.Context, s *Statement) error {
		if strings.Contains(s.SQL, table) {
			return nil
		}
		return check(ctx, s)
	}
}
