package mysql

import (
	"context"
	"slices"
	"strings"
)

// MariaDB cannot make a session forget the last value that it took from a sequence. So work that could read such a
// value first takes another value, which belongs to no branch.

// sequencesRead returns the quoted names of the sequences whose last value a statement reads.
func sequencesRead(ts tokens) (names []string) {
	quoted := func(t token) string { return "`" + strings.ReplaceAll(t.text, "`", "``") + "`" }
	for i, t := range ts {
		var at int
		switch {
		case t.is("LASTVAL") && ts.at(i+1).is("("):
			at = i + 2
		case t.is("PREVIOUS") && ts.at(i+1).is("VALUE") && ts.at(i+2).is("FOR"):
			at = i + 3
		default:
			continue
		}
		name := quoted(ts.at(at))
		if ts.at(at + 1).is(".") {
			name += "." + quoted(ts.at(at+2))
		}
		names = append(names, name)
	}
	return names
}

// forgetSequences skips a value of each sequence that the operations read. A NEXTVAL in the operations themselves is
// not enough, because its statement may find no row.
func (s *session) forgetSequences(ctx context.Context, operations []*operation) error {
	var names []string
	for _, op := range operations {
		for _, st := range op.statements {
			names = append(names, st.sequences...)
		}
	}
	if len(names) == 0 || !s.mariaDB {
		return nil
	}
	slices.Sort(names)
	return s.exec(ctx, "DO NEXTVAL("+strings.Join(slices.Compact(names), "), NEXTVAL(")+")")
}
