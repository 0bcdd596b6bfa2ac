package change

import (
	"fmt"
	"math/big"
)

// Every open give, and the cancel of every open take, may yet add to a column. So a reserve requires enough room below the
// type's limit to add the largest amount openChanges times. By default, that room is the upper half of the type's range.
const openChanges = 1000

// A decimal type without limits is treated as if it had these.
const (
	assumedPrecision = 48
	assumedScale     = 18
)

// maxPrecision is the precision of the widest decimal type on MySQL.
const maxPrecision = 65

func power(base, exponent int) *big.Rat {
	n := new(big.Rat).SetInt(new(big.Int).Exp(big.NewInt(int64(base)), big.NewInt(int64(max(exponent, -exponent))), nil))
	if exponent < 0 {
		return n.Inv(n)
	}
	return n
}

func times(n *big.Rat, numerator, denominator int64) *big.Rat {
	return new(big.Rat).Mul(n, big.NewRat(numerator, denominator))
}

func format(n *big.Rat) string {
	places, _ := n.FloatPrec() // exact, because all numbers here are decimal
	return n.FloatString(places)
}

// digits returns the precision and scale of an exact number. The precision of an Integer is 0.
func (c *Column) digits() (precision, scale int) {
	if c.Kind == Decimal && c.Precision == 0 {
		return assumedPrecision, assumedScale
	}
	return c.Precision, c.Scale
}

// unit returns the smallest positive value of an exact number.
func (c *Column) unit() *big.Rat {
	_, scale := c.digits()
	return power(10, -scale)
}

// limits returns the lowest and the highest value of an exact number.
func (c *Column) limits() (lowest, highest *big.Rat) {
	precision, scale := c.digits()
	beyond := power(10, precision-scale)
	if c.Kind == Integer {
		beyond = power(2, c.Bits-1)
	}
	if c.Kind == Integer && c.Unsigned {
		beyond = power(2, c.Bits)
	}
	highest = new(big.Rat).Sub(beyond, c.unit())
	switch {
	case c.Unsigned:
		return new(big.Rat), highest
	case c.Kind == Integer:
		return times(beyond, -1, 1), highest
	}
	return times(highest, -1, 1), highest
}

// roundDown returns the highest value of the column that is not above n, which must not be negative.
func (c *Column) roundDown(n *big.Rat) *big.Rat {
	units := new(big.Rat).Quo(n, c.unit())
	units.SetInt(new(big.Int).Quo(units.Num(), units.Denom()))
	return units.Mul(units, c.unit())
}

// half returns half of the column's highest value.
func (c *Column) half() *big.Rat {
	_, highest := c.limits()
	return c.roundDown(times(highest, 1, 2))
}

// boundAmount sets the largest amount of a counter.
func (ch *change) boundAmount() error {
	if !ch.counts() {
		return nil
	}
	column, largest := ch.column, ch.maxAmount
	if _, scale := column.digits(); scale < 0 {
		return fmt.Errorf("%s has the type %s, which would round an amount: use a scale of 0 or more", column.Name, column.Type)
	}
	if ch.amount.param == "" {
		largest = parseNumber(ch.amount.text)
	}
	if largest == nil && !ch.needsRoom {
		largest = column.half()
	}
	if largest == nil {
		largest = column.roundDown(times(column.half(), 1, openChanges))
	}
	if largest.Sign() == 0 { // the type is too small to commute in any case
		largest = column.half()
	}
	if largest.Cmp(column.half()) > 0 || column.roundDown(largest).Cmp(largest) != 0 {
		return fmt.Errorf("an amount of %s does not fit %s, of type %s: use a multiple of %s up to %s, or widen the column",
			format(largest), column.Name, column.Type, format(column.unit()), format(column.half()))
	}
	ch.largest = largest
	return nil
}

// crowds reports whether the change's largest amount, added openChanges times, needs more than half of the type's range.
func (ch *change) crowds() bool {
	return ch.needsRoom && times(ch.largest, openChanges, 1).Cmp(ch.column.half()) > 0
}

// ceiling returns the highest value of the column at which a take or give may reserve.
func (c *compiler) ceiling(ch *change) *big.Rat {
	room := new(big.Rat)
	for _, other := range c.onTable(ch.table) {
		if other.largest == nil || !other.needsRoom || !ch.countsSame(other) {
			continue
		}
		needed := times(other.largest, openChanges, 1)
		if other.crowds() {
			needed = c.addedAlone(other)
		}
		if needed.Cmp(room) > 0 {
			room = needed
		}
	}
	_, highest := ch.column.limits()
	return highest.Sub(highest, room)
}

// addedAlone returns the most that the operation of a change can add to its column. With an exclusive key, no other
// transaction has an open change of the row, and a rehearsal covers the other operations of the same branch.
func (c *compiler) addedAlone(ch *change) *big.Rat {
	sum := new(big.Rat).Set(ch.largest)
	for _, other := range c.onTable(ch.table) {
		bothAtConfirm := ch.writesAtConfirm && other.writesAtConfirm && other.needsRoom && other.largest != nil
		if bothAtConfirm && other != ch && other.operation == ch.operation && ch.countsSame(other) {
			sum.Add(sum, other.largest)
		}
	}
	return sum
}

// hasRoom returns the guard that keeps the column at or below its ceiling.
func (w *writer) hasRoom() guard {
	return guard{w.number(w.column) + " <= " + format(w.file.ceiling(w.change)), w.overflow()}
}

func (w *writer) overflow() refusal {
	return refusal{codeOverflow, w.column.Name + " is too close to the limit of its type"}
}

// noteRoom adds a note to the derived YAML that explains the ceiling.
func (w *writer) noteRoom() {
	if !w.crowds() {
		ceiling := format(w.file.ceiling(w.change))
		w.out.note("While %s is at most %s, its type has room for %d open changes.", w.column.Name, ceiling, openChanges)
	}
}
