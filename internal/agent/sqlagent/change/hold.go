package change

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"go.yaml.in/yaml/v4"

	"github.com/assent-tx/assent/internal/text/input"
)

// A hold keeps an amount or a claim for some time after its transaction has committed. An operation with the key hold
// gains three variants, which are ordinary reservations. hold_phases.go has their statements.

// The variants. Each is named after its operation, as in allocate.hold.
const (
	holding   = "hold"
	keeping   = "keep"
	releasing = "release"
)

const (
	HoldParam = "hold" // the parameter that names a hold

	maxHoldTime       = 30 * 24 * time.Hour
	maxHoldNameLength = 128 // in characters
	maxOperationName  = 63  // in bytes, as in package declare
)

// HoldTable returns the name of the table of holds.
func (d Dialect) HoldTable() string { return d.ownTable("hold") }

// setHold reads the value of the key hold, which may be nil. The operation's changes must have been parsed.
func (o *Operation) setHold(node *yaml.Node) (err error) {
	if node == nil {
		return nil
	}
	if o.holdFor, err = parseHoldTime(node); err != nil {
		return o.errorf(node.Line, "hold: %w", err)
	}
	if longest := maxOperationName - len("."+releasing); len(o.Name) > longest {
		return o.errorf(node.Line, "its name leaves no room for .%s: use at most %d characters", releasing, longest)
	}
	if !slices.ContainsFunc(o.changes, (*declaration).canBeHeld) {
		return o.errorf(node.Line, "it has nothing to hold: remove hold, or add a take, use or claim")
	}
	for _, d := range o.changes {
		if d.accepts("to") && d.to == (operand{}) {
			return o.errorf(d.line, "a claim to null cannot be held: remove hold, or give the value of a taken row, as in to: reserved")
		}
	}
	return nil
}

func parseHoldTime(node *yaml.Node) (time.Duration, error) {
	if node.Kind != yaml.ScalarNode {
		return 0, errors.New("write how long a hold lasts, as in hold: 15m")
	}
	duration, err := input.Duration(node.Value)
	if err == nil && (duration < time.Microsecond || duration > maxHoldTime) {
		err = fmt.Errorf("%.64q is out of range: write a positive time of at most 30 days, as in hold: 15m", node.Value)
	}
	return duration, err
}

func (d *declaration) canBeHeld() bool { return d.holds != nil }

// Variants returns the operations that the key hold adds, if the operation has it.
func (o *Operation) Variants() (variants []*Operation) {
	if o.holdFor == 0 {
		return nil
	}
	for _, variant := range []string{holding, keeping, releasing} {
		v := &Operation{Name: o.Name + "." + variant, Line: o.Line, base: o, variant: variant}
		for _, d := range o.changes {
			if variant != keeping && !d.canBeHeld() {
				continue
			}
			own := *d
			if variant != keeping {
				own.touch = nil
			}
			if variant == releasing {
				own.conditions = nil
			}
			v.changes = append(v.changes, &own)
		}
		variants = append(variants, v)
	}
	return variants
}

// IsVariant reports whether the operation is a result of Variants.
func (o *Operation) IsVariant() bool { return o.base != nil }

// MakesHolds reports whether the operation is the variant .hold.
func (o *Operation) MakesHolds() bool { return o.variant == holding }

// isHeld reports whether the change reads or writes a hold of its own.
func (ch *change) isHeld() bool { return ch.operation.IsVariant() && ch.canBeHeld() }

// heldSchema returns the schema as holds store it. On MySQL, the holds in a copy of a database must not return to the original.
func (t *Table) heldSchema() string {
	if t.InOwnDatabase {
		return ""
	}
	return t.Schema
}

// target returns the name under which holds store a column. It is spelled as in an operations file.
func (t *Table) target(column *Column) string {
	var parts []string
	for _, part := range []string{t.heldSchema(), t.Name, column.Name} {
		if strings.ContainsAny(part, `."`) {
			part = enclose(part, `"`)
		}
		if part != "" {
			parts = append(parts, part)
		}
	}
	return strings.Join(parts, ".")
}

// WatchedTargets returns the columns whose changes depend on the holds of other operations. They are the candidates for HeldTargets.
func (f File) WatchedTargets() (targets []string) {
	for _, op := range f.Operations {
		for _, d := range op.changes {
			if !d.meetsHolds {
				continue
			}
			if target := f.targetOf(d); target != "" && !slices.Contains(targets, target) {
				targets = append(targets, target)
			}
		}
	}
	return targets
}

// isHeldColumn reports whether this file or another makes holds on the column of a change.
func (c *compiler) isHeldColumn(ch *change) bool {
	holdsColumn := func(other *change) bool { return other.isHeld() && other.column.Name == ch.column.Name }
	return slices.ContainsFunc(c.onTable(ch.table), holdsColumn) || slices.Contains(c.HeldTargets, ch.table.target(ch.column))
}

// checkHeld rejects a change whose holds could not be stored.
func (c *compiler) checkHeld(ch *change) error {
	if !ch.isHeld() || !ch.counts() || c.Dialect.maxHeldDigits == 0 {
		return nil
	}
	if ch.largest.Cmp(power(10, c.Dialect.maxHeldDigits)) >= 0 {
		return fmt.Errorf("a hold has at most %d digits before the decimal point: add a lower max_amount", c.Dialect.maxHeldDigits)
	}
	return nil
}

// rejectVariantsTogether rejects all variants of an operation if the operation or any variant is rejected. They all get
// the operation's error, or else the first error of a variant. Otherwise a client could make a hold that it cannot keep.
func rejectVariantsTogether(operations []*Operation, results map[string]Derived) {
	first := map[*Operation]error{}
	for _, op := range operations {
		if !op.IsVariant() || first[op.base] != nil {
			continue
		}
		if first[op.base] = results[op.base.Name].Err; first[op.base] == nil {
			first[op.base] = results[op.Name].Err
		}
	}
	for _, op := range operations {
		if err := first[op.base]; err != nil {
			results[op.Name] = Derived{Err: err}
		}
	}
}

// addHold adds the parameter that names the hold to a variant, and the locks on that name. The variant must already
// have all its other parameters.
func (c *compiler) addHold(op *Operation, r *reservation) error {
	var keyParams []string
	for _, ch := range c.changes {
		if ch.operation != op || !ch.isHeld() {
			continue
		}
		for _, f := range ch.key {
			keyParams = append(keyParams, f.param)
		}
		// The hold's lock key is not below the row's key, where it would conflict with every commute lock on the row.
		row := c.keySegments(ch.table, ch.key[:min(len(ch.key), maxKeyColumns-1)])
		r.addLock(lock{key: keyRoot(ch.table) + ".hold/{" + HoldParam + "}" + row, mode: exclusive})
	}
	if slices.ContainsFunc(r.params, func(p param) bool { return strings.EqualFold(p.name, HoldParam) }) {
		return fmt.Errorf("the parameter %s names a hold, so it cannot also be a value: "+
			"give that another name, as in by: {name: column}, amount: name or to: {param: name}", HoldParam)
	}
	if op.variant == releasing {
		r.params = slices.DeleteFunc(r.params, func(p param) bool { return !slices.Contains(keyParams, p.name) })
	}
	r.params = slices.Insert(r.params, 0, param{name: HoldParam, kind: "string", maxLength: maxHoldNameLength})
	// Refuse an empty name, or all clients that fail to set the name would share one hold.
	named := c.Dialect.statement(c.Dialect.selectIf("LENGTH("+c.Dialect.asText(argument(HoldParam))+") > 0"),
		refusal{codeInvalid, HoldParam + " is empty: send a name such as cart/42"})
	r.reserve = slices.Insert(r.reserve, 0, named)
	return nil
}
