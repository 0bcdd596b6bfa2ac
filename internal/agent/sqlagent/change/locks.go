package change

import (
	"slices"
	"strings"
	"unicode"

	"github.com/assent-tx/assent/internal/declare"
)

// The lock modes, as a file writes them.
const (
	exclusive = "exclusive"
	shared    = "shared"
	commute   = "commute"
)

// maxKeyColumns is the most parameters that a lock template can have. For a longer key, the lock covers all rows that
// agree in the first maxKeyColumns columns.
const maxKeyColumns = 4

// maxColumnsBytes bounds the names of columns in a template.
const maxColumnsBytes = 64

type lock struct {
	key, mode string
	why       string // why a counter does not commute, or empty
	optional  bool   // it is left out if the operation has too many locks
}

// keyRoot returns the first segment of a table's keys. It omits the schema, so that it does not depend on how a file
// names the table. Two tables may then share a root, which only causes unnecessary lock conflicts.
func keyRoot(t *Table) string { return keyWord(t.Name) }

func keyWord(name string) string {
	return strings.Map(func(r rune) rune {
		if r == '-' || unicode.IsLetter(r) || unicode.IsDigit(r) {
			return r
		}
		return '_'
	}, name)
}

// keySegments returns the part of a template that names a row. It omits a column that some insert does not fill with a
// plain parameter, because a template could not spell that column's value in the way that the coordinator spells a
// parameter's value.
func (c *compiler) keySegments(t *Table, key []field) (segments string) {
	key = slices.DeleteFunc(slices.Clone(key), func(f field) bool {
		return slices.ContainsFunc(c.onTable(t), func(other *change) bool {
			filled := selectFields(other.values, []string{f.Name})
			return !other.writesAtConfirm && filled != nil && (filled[0].param == "" || filled[0].negated)
		})
	})
	for _, f := range key[:min(len(key), maxKeyColumns)] {
		segments += "/{" + f.param + "}"
	}
	return segments
}

// rowLock returns the lock on the row of a change.
func (c *compiler) rowLock(ch *change, mode string) lock {
	return lock{key: keyRoot(ch.table) + c.keySegments(ch.table, ch.key), mode: mode}
}

// addLock adds a lock. Two different modes of one key are exclusive together.
func (r *reservation) addLock(l lock) {
	if l.optional {
		r.optionalLocks = append(r.optionalLocks, l)
		return
	}
	if l.why != "" {
		r.note("The key %s is exclusive, because %s.", l.key, l.why)
	}
	switch i := slices.IndexFunc(r.locks, func(other lock) bool { return other.key == l.key }); {
	case i < 0:
		r.locks = append(r.locks, l)
	case r.locks[i].mode != l.mode:
		r.locks[i].mode = exclusive
	}
}

// addOptionalLocks adds as many of the optional locks as an operation has room for. All other locks must have been added.
func (r *reservation) addOptionalLocks() {
	for _, l := range r.optionalLocks {
		if len(r.locks) < declare.MaxTemplates {
			r.addLock(lock{key: l.key, mode: l.mode})
		}
	}
}
