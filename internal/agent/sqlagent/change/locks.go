package change

import (
	"fmt"
	"slices"
	"strings"
	"unicode"

	"github.com/assent-tx/assent/internal/fault/mutant"
)

// The lock modes, as a file writes them.
const (
	exclusive = "exclusive"
	shared    = "shared"
	commute   = "commute"
)

// maxKeyColumns is the most parameters that a lock template can have. A longer key locks all rows that share its start.
const maxKeyColumns = 4

// maxColumnsBytes bounds the names of columns in a template.
const maxColumnsBytes = 64

type lock struct {
	key, mode string
	why       string // a take, give or use does not commute
}

// keyRoot returns the first segment of a table's keys. It omits the schema, so that it does not depend on how a file
// names the table. Tables that then share a root are only locked too much.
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
// plain parameter, because a template could not spell its value as the coordinator spells a parameter's.
func (c *compiler) keySegments(t *Table, key []field) (segments string) {
	key = slices.DeleteFunc(slices.Clone(key), func(f field) bool {
		return slices.ContainsFunc(c.onTable(t), func(other *change) bool {
			filled := selectFields(other.values, []string{f.Name})
			return other.verb == insert && filled != nil && (filled[0].param == "" || filled[0].negated)
		})
	})
	for _, f := range key[:min(len(key), maxKeyColumns)] {
		segments += "/{" + f.param + "}"
	}
	return segments
}

func (c *compiler) lock(ch *change) lock {
	l := lock{key: keyRoot(ch.table) + c.keySegments(ch.table, ch.key), mode: exclusive}
	switch {
	case ch.verb == read:
		l.mode = shared
	case ch.verb == appendRow:
		l.mode = commute
	case ch.counts():
		l.why = c.obstacle(ch)
		if l.why == "" || mutant.On("derived-lock-always-commutes") {
			l.mode = commute
		}
	}
	return l
}

// needsLock is false for an append that the locks of its operation's other changes cover. No one can name its row yet.
func (ch *change) needsLock() bool {
	return ch.verb != appendRow || !slices.ContainsFunc(ch.operation.changes, func(d *declaration) bool { return d.verb != appendRow })
}

// otherKeyLocks returns a lock for each further unique key that an insert fills. Without it, a row that is going to be
// canceled would make another one a duplicate.
func (c *compiler) otherKeyLocks(ch *change) (locks []lock) {
	for _, names := range ch.table.Keys {
		key := selectFields(ch.values, names)
		if ch.verb != insert || key == nil || containsAll(names, namesOf(ch.key)) ||
			slices.ContainsFunc(key, func(f field) bool { return f.Nullable || f.Kind == JSON }) {
			continue
		}
		key = slices.DeleteFunc(key, field.isBit) // its parameter has several spellings
		columns := keyWord(strings.Join(names, "-"))
		columns = strings.ToValidUTF8(columns[:min(len(columns), maxColumnsBytes)], "")
		locks = append(locks, lock{key: keyRoot(ch.table) + "." + columns + c.keySegments(ch.table, key), mode: exclusive})
	}
	return locks
}

// obstacle returns why a take, give or use does not commute, or "".
func (c *compiler) obstacle(ch *change) string {
	if ch.crowds() {
		return fmt.Sprintf("the type of %s has no room for %d open changes of %s", ch.column.Name, openChanges, format(ch.largest))
	}
	if slices.ContainsFunc(ch.operation.changes, func(d *declaration) bool { return d.verb == read }) {
		return "an operation that commutes cannot return what it reads"
	}
	for _, other := range c.onTable(ch.table) {
		if ch.verb == take && other.verb == take && other.column.Name == ch.column.Name && other.minimum() != ch.minimum() {
			return fmt.Sprintf("%s takes from %s with another minimum", other.operation.Name, ch.column.Name)
		}
		if ch.verb == use && ch.useObstacle(other) != "" {
			return ch.useObstacle(other)
		}
		for _, column := range ch.tested() {
			if other.moves(column) {
				return fmt.Sprintf("it tests %s, which %s changes", column.Name, other.operation.Name)
			}
		}
	}
	sharesKeys := slices.ContainsFunc(c.CommuteKeys, func(key string) bool { return strings.HasPrefix(key, keyRoot(ch.table)+"/") })
	tested := ch.tested()
	if ch.verb == use {
		tested = append(tested, ch.column)
	}
	if sharesKeys && len(tested) > 0 {
		return fmt.Sprintf("it tests %s, which a hand-written operation that commutes may change", tested[0].Name)
	}
	return ""
}

// minimum returns what a take must leave.
func (ch *change) minimum() bound {
	if ch.minColumn != nil {
		return bound{column: ch.minColumn.Name}
	}
	return bound{number: format(ch.min)}
}

// addLock adds a lock. Two different modes of one key are exclusive together.
func (r *reservation) addLock(l lock) {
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
