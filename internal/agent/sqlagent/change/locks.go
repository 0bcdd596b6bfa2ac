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

type lock struct {
	key, mode string
	why       string // a take or give does not commute
}

// keyRoot returns the first segment of a table's keys. It omits the schema, so that it does not depend on how a file
// names the table. Tables that then share a root are only locked too much.
func keyRoot(t *Table) string {
	return strings.Map(func(r rune) rune {
		if r == '-' || unicode.IsLetter(r) || unicode.IsDigit(r) {
			return r
		}
		return '_'
	}, t.Name)
}

func (c *compiler) lock(ch *change) lock {
	l := lock{key: keyRoot(ch.table), mode: exclusive}
	for _, f := range ch.key[:min(len(ch.key), maxKeyColumns)] {
		l.key += "/{" + f.param + "}"
	}
	switch {
	case ch.verb == read:
		l.mode = shared
	case ch.counts():
		l.why = c.obstacle(ch)
		if l.why == "" || mutant.On("derived-lock-always-commutes") {
			l.mode = commute
		}
	}
	return l
}

// obstacle returns why a take or give does not commute, or "".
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
		for _, column := range ch.tested() {
			if other.moves(column) {
				return fmt.Sprintf("it tests %s, which %s changes", column.Name, other.operation.Name)
			}
		}
	}
	sharesKeys := slices.ContainsFunc(c.CommuteKeys, func(key string) bool { return strings.HasPrefix(key, keyRoot(ch.table)+"/") })
	if tested := ch.tested(); sharesKeys && len(tested) > 0 {
		return fmt.Sprintf("it tests %s, which a hand-written operation that commutes may change", tested[0].Name)
	}
	return ""
}

// minimum returns what a take must leave.
func (ch *change) minimum() lowerBound {
	if ch.minColumn != nil {
		return lowerBound{column: ch.minColumn.Name}
	}
	return lowerBound{number: format(ch.min)}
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
