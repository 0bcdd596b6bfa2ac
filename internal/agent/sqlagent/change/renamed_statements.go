package change

import (
	"regexp"
	"slices"
	"strings"
)

// A reservation that is open during a rename has stored statements with the old names. The present statements may
// replace the stored statements only if nothing else differs, so the two are compared word by word. Literals count too,
// because targets and recipes contain names.

const (
	plainWord  = `[\pL\pN_]+`
	quotedName = `("(?:[^"]|"")+"|` + "`(?:[^`]|``)+`)"
)

// qualifiedName matches a result of writer.qualified.
var qualifiedName = regexp.MustCompile(`[ (]` + quotedName + `\.` + quotedName)

// renamedTable is a table as stored statements name it, and as the catalog has it now.
type renamedTable struct {
	old TableName
	now *Table
}

// Explain reports whether the renames account for every difference between two lists of statements. Its errors are from readTable.
func (r *Renames) Explain(stored, present []string, readTable func(TableName) (*Table, error)) (bool, error) {
	if r == nil {
		return false, nil
	}
	tables, err := r.tablesIn(strings.Join(stored, " "), readTable)
	if err != nil {
		return false, err
	}
	word := r.wordPattern()
	return slices.EqualFunc(stored, present, func(stored, present string) bool {
		return slices.EqualFunc(word.FindAllString(stored, -1), word.FindAllString(present, -1), func(old, now string) bool {
			return old == now || slices.ContainsFunc(tables, func(t renamedTable) bool {
				return strings.Contains(stored, t.old.Name) && r.isNewName(t, old, now)
			})
		})
	}), nil
}

// tablesIn returns the tables that stored SQL names. For each table, it follows the renames up to the first
// name that exists.
func (r *Renames) tablesIn(sql string, readTable func(TableName) (*Table, error)) (tables []renamedTable, err error) {
	for _, match := range qualifiedName.FindAllStringSubmatch(sql, -1) {
		parts, err := splitName(match[1] + "." + match[2])
		if err != nil {
			continue
		}
		old := TableName{parts[0], parts[1]}
		if slices.ContainsFunc(tables, func(t renamedTable) bool { return t.old == old }) {
			continue
		}
		for _, name := range r.tableNames(old) {
			table, err := readTable(name)
			if err != nil {
				return nil, err
			}
			if table != nil && table.Unusable == "" {
				tables = append(tables, renamedTable{old, table})
				break
			}
		}
	}
	return tables, nil
}

// wordPattern splits a statement into words and single characters. A name in the file is one word even if it has spaces.
// A constant such as 'sold' includes its quotes, so that it is never taken for a name.
func (r *Renames) wordPattern() *regexp.Regexp {
	words := []string{plainWord, "'" + plainWord + "'", "."}
	for _, entry := range slices.Concat(r.tables, r.columns) {
		for _, name := range slices.Concat(entry.from, entry.to) {
			words = append(words, regexp.QuoteMeta(strings.ToValidUTF8(name, "")))
		}
	}
	pattern := regexp.MustCompile("(?is)" + strings.Join(words, "|"))
	pattern.Longest()
	return pattern
}

// isNewName reports whether a table, its schema or one of its columns has been renamed from one word to another.
func (r *Renames) isNewName(t renamedTable, old, now string) bool {
	if old == t.old.Name && now == t.now.Name || old == t.old.Schema && now == t.now.Schema {
		return true
	}
	columns := t.now.existing(r.columnNames(t.old, old))
	return len(columns) > 0 && columns[0].Name != old && strings.EqualFold(columns[0].Name, now)
}
