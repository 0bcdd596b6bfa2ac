package change

import (
	"errors"
	"fmt"
	"slices"

	"github.com/assent-tx/assent/internal/fault/mutant"
)

// A use is the mirror of a take: its worst case is the sum, so its reserve adds and its cancel subtracts.

func (ch *change) resolveMax() (err error) {
	if ch.declaration.maxColumn == "" {
		return nil
	}
	ch.maxColumn, err = ch.limitColumn("max", ch.declaration.maxColumn)
	return err
}

// maximum returns what the file says that a use may reach. It is the zero value if only constraints say so.
func (ch *change) maximum() bound {
	switch {
	case ch.maxColumn != nil:
		return bound{column: ch.maxColumn.Name}
	case ch.max != nil:
		return bound{number: format(ch.max)}
	}
	return bound{}
}

// checkUse rejects a use that has no limit, or whose cancel could violate a constraint.
func (c *compiler) checkUse(ch *change) error {
	if err := ch.checkAmountColumn(); err != nil {
		return err
	}
	if ch.maxColumn != nil {
		ch.caps = append(ch.caps, ch.maxColumn)
	}
	for _, k := range c.constraintsOn(ch.table, ch.column) {
		bounds, ok := c.boundsOf(k, ch.column, towardZero)
		if !ok {
			return fmt.Errorf("the %s %s is not just an upper bound such as %s <= 100, so subtracting from %[3]s could fail after the decision: "+
				"drop it, or %s", k.Kind, k.Name, ch.column.Name, byHand)
		}
		ch.bounds = append(ch.bounds, bounds...)
		ch.caps = append(ch.caps, slices.DeleteFunc(c.columnsOf(ch.table, k), func(other *Column) bool { return other == ch.column })...)
	}
	if ch.maximum() == (bound{}) && len(ch.bounds) == 0 {
		return errors.New("use needs a limit: add max with a number or a column, or write give to add without one")
	}
	return nil
}

// useObstacle returns why a use does not commute with another change of its table, or "".
func (ch *change) useObstacle(other *change) string {
	if !other.counts() {
		return ""
	}
	isCap := slices.ContainsFunc(ch.caps, func(c *Column) bool { return c.Name == other.column.Name })
	switch same := other.column.Name == ch.column.Name; {
	case same && other.verb != use:
		return fmt.Sprintf("%s also changes %s", other.operation.Name, ch.column.Name)
	case same && other.maximum() != ch.maximum():
		return fmt.Sprintf("%s uses %s with another maximum", other.operation.Name, ch.column.Name)
	case isCap && other.verb != give: // a give only raises the limit, and only once it is final
		return fmt.Sprintf("%s limits it, which %s changes", other.column.Name, other.operation.Name)
	}
	return ""
}

// testUse adds the tests of a use that do not depend on its amount.
func (w *writer) testUse() {
	w.testRow()
	w.testNotNull(w.column)
	if !w.column.Unsigned { // or the cancel would take the column for one that has been reset
		w.test(w.quote(w.column.Name)+" >= 0", refusal{codeInvalid, w.column.Name + " is negative"})
	}
}

func (w *writer) use() {
	name, amount := w.quote(w.column.Name), w.value(w.column, w.amount)
	w.testUse()
	w.require(w.update([]string{name + " = " + name + " + " + amount}, append(w.tests, w.staysWithin(amount)...)...), w.insufficient())
	w.keepFacts()
	w.confirmWith()
	w.cancelWith(w.updateLater(unused(name, amount)))
}

// unused returns the assignment that undoes a use. The application may have reset the counter.
func unused(name, amount string) string {
	return fmt.Sprintf("%s = CASE WHEN %[1]s >= %s THEN %[1]s - %[2]s WHEN %[1]s > 0 THEN 0 ELSE %[1]s END", name, amount)
}

// staysWithin returns the conditions under which a use keeps its maximum, and those of the table and the type.
func (w *writer) staysWithin(amount string) (conditions []string) {
	sum := w.cast(w.quote(w.column.Name), &Column{Kind: Decimal, Type: "numeric", Precision: maxPrecision, Scale: w.column.Scale})
	if !mutant.On("derived-use-omits-amount") {
		sum += " + " + amount
	}
	_, highest := w.column.limits()
	for _, b := range slices.Concat([]bound{w.maximum()}, w.bounds, []bound{{number: format(highest)}}) {
		limit, column := w.limitOf(b)
		if limit == "" {
			continue
		}
		condition := sum + " <= " + limit
		if b.strict {
			condition = sum + " < " + limit
		}
		if column != nil && column.Nullable {
			condition = "(" + limit + " IS NULL OR " + condition + ")"
		}
		if !slices.Contains(conditions, condition) {
			conditions = append(conditions, condition)
		}
	}
	return conditions
}
