package change

import (
	"fmt"
	"strings"
)

// A confirm or cancel that finds something unexpected must still succeed. It records an incident for an operator instead.

// The kinds of incidents. They are stored, so they must not change.
const (
	ClaimLost = "claim_lost"
	FreeShort = "free_short"
	RowKept   = "row_kept"
)

const maxSubjectLength = 300 // in characters

// IncidentTable returns the name of the table of incidents.
func (d Dialect) IncidentTable() string { return d.ownTable("incident") }

// subject returns an expression that names the row, and the column if there is one.
func (w *writer) subject() string {
	name := w.table.Name
	if w.column != nil {
		name += "." + w.column.Name
	}
	var parts []string
	for i, f := range w.key {
		label, value := ", "+f.Name+" = ", w.quote(f.Name)
		if i == 0 {
			label = name + " with " + f.Name + " = "
		}
		if f.Binary {
			value = "HEX(" + value + ")"
		}
		parts = append(parts, w.TextLiteral(label), w.concatenable(value))
	}
	return fmt.Sprintf("LEFT(CONCAT(%s), %d)", strings.Join(parts, ", "), maxSubjectLength)
}

// report returns a statement that records an incident if the row exists and meets the conditions.
func (w *writer) report(kind string, conditions ...string) statement {
	return w.tolerant(fmt.Sprintf("INSERT INTO %s (%s, kind, subject) SELECT %s, '%s', %s FROM %s%s",
		w.IncidentTable(), factKey, w.factKeyValues(), kind, w.subject(), w.qualified(w.table), w.whereLater(conditions...)), 0)
}
