package change

import (
	"fmt"
	"slices"
	"strings"

	"go.yaml.in/yaml/v4"

	"github.com/assent-tx/assent/internal/text/yamlfile"
)

// Renames is the section "renamed" of an operations file. The catalog cannot tell a renamed column from one that was
// dropped while another was added, so the file says which it is. Entries can form chains, and may stay in the file;
// see File.locate.
type Renames struct {
	tables, columns []rename
}

// rename has the parts of two dotted names.
type rename struct{ from, to []string }

// ParseRenames reads the value of the key "renamed". It returns nil if the file lacks that key.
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

// chain returns a name, and then the later names that next gives it. Entries may form a cycle, as after a rollback.
func chain[Name comparable](name Name, next func(Name) Name) (names []Name) {
	for ; !slices.Contains(names, name); name = next(name) {
		names = append(names, name)
	}
	return names
}

// tableNames returns the name that a hold has for its table, and then the table's later names.
func (r *Renames) tableNames(old TableName) []TableName {
	if r == nil {
		return []TableName{old}
	}
	return chain(old, func(name TableName) TableName {
		at := slices.IndexFunc(r.tables, func(entry rename) bool { return name.isNamedBy(entry.from) })
		switch {
		case at < 0:
			return name
		case len(r.tables[at].to) == 1:
			return TableName{name.Schema, r.tables[at].to[0]}
		}
		return TableName{r.tables[at].to[0], r.tables[at].to[1]}
	})
}

// columnNames is like tableNames, for a column. An entry may use any name of the column's table.
func (r *Renames) columnNames(table TableName, old string) []string {
	if r == nil {
		return []string{old}
	}
	tables := r.tableNames(table)
	return chain(old, func(name string) string {
		for _, entry := range r.columns {
			qualifier, column := entry.from[:len(entry.from)-1], entry.from[len(entry.from)-1]
			if strings.EqualFold(column, name) && slices.ContainsFunc(tables, func(t TableName) bool { return t.isNamedBy(qualifier) }) {
				return entry.to[0]
			}
		}
		return name
	})
}

// existing returns the columns of a table that have one of the names.
func (t *Table) existing(names []string) (columns []*Column) {
	for _, name := range names {
		if column, err := t.column(name); err == nil && !slices.Contains(columns, column) {
			columns = append(columns, column)
		}
	}
	return columns
}
