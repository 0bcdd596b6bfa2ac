package change

import (
	"fmt"
	"slices"
	"strings"

	"go.yaml.in/yaml/v3"

	"github.com/assent-tx/assent/internal/text/yamlfile"
)

// Renames is the key renamed of an operations file. The catalog cannot tell a renamed column from one that was dropped while another
// was added, so the file says which it is. An entry applies only to a name that no longer exists, and so may stay in the file.
type Renames struct {
	tables, columns []rename
}

// rename has the parts of two dotted names.
type rename struct{ from, to []string }

// ParseRenames reads the value of the key renamed. It returns nil if the file lacks that key.
func ParseRenames(node *yaml.Node) (*Renames, error) {
	if node.IsZero() {
		return nil, nil //nolint:nilnil // a nil Renames is valid
	}
	var fields struct {
		Tables  yaml.Node `yaml:"tables"`
		Columns yaml.Node `yaml:"columns"`
	}
	if err := yamlfile.DecodePart(node, "renamed", &fields); err != nil {
		return nil, err
	}
	tables, err := parseRenames(&fields.Tables, "tables", "item: product", func(from, to int) bool { return from <= 2 && to <= 2 })
	if err != nil {
		return nil, err
	}
	isColumn := func(from, to int) bool { return (from == 2 || from == 3) && to == 1 }
	columns, err := parseRenames(&fields.Columns, "columns", "item.allocated: reserved", isColumn)
	return &Renames{tables, columns}, err
}

// parseRenames reads one list. fits tests the numbers of parts in the two names.
func parseRenames(node *yaml.Node, what, example string, fits func(from, to int) bool) (renames []rename, err error) {
	entries, err := yamlfile.Entries(node, "renamed "+what)
	if err != nil {
		return nil, err
	}
	for _, entry := range entries {
		from, errFrom := splitName(entry.Key.Value)
		to, errTo := splitName(yamlfile.Resolve(entry.Value).Value)
		if errFrom != nil || errTo != nil || yamlfile.IsNull(entry.Value) || !fits(len(from), len(to)) {
			return nil, fmt.Errorf("line %d: renamed %s: write the old name and then the new one, as in %s", entry.Key.Line, what, example)
		}
		renames = append(renames, rename{from, to})
	}
	return renames, nil
}

// isNamedBy reports whether a name from the file, which may lack its schema, stands for the table. Holds on MySQL omit their own database.
func (n TableName) isNamedBy(parts []string) bool {
	return strings.EqualFold(parts[len(parts)-1], n.Name) && (len(parts) == 1 || n.Schema == "" || strings.EqualFold(parts[0], n.Schema))
}

// table returns a table's new name, if it has one.
func (r *Renames) table(old TableName) (name TableName, renamed bool) {
	if r == nil {
		return old, false
	}
	for _, entry := range r.tables {
		switch {
		case !old.isNamedBy(entry.from):
		case len(entry.to) == 1:
			return TableName{old.Schema, entry.to[0]}, true
		default:
			return TableName{entry.to[0], entry.to[1]}, true
		}
	}
	return old, false
}

// column returns the present name of a column that a hold names. The file may name its table by the present name, or by oldTable.
func (r *Renames) column(t *Table, oldTable TableName, old string) string {
	column, err := t.column(old)
	if err != nil && r != nil {
		at := slices.IndexFunc(r.columns, func(entry rename) bool {
			table, name := entry.from[:len(entry.from)-1], entry.from[len(entry.from)-1]
			return strings.EqualFold(name, old) && (oldTable.isNamedBy(table) || TableName{t.Schema, t.Name}.isNamedBy(table))
		})
		if at >= 0 {
			column, err = t.column(r.columns[at].to[0])
		}
	}
	if err != nil {
		return old
	}
	return column.Name
}
