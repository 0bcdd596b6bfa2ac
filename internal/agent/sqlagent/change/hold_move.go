package change

import (
	"encoding/json"
	"fmt"
	"slices"
	"strconv"
	"strings"
)

// Operations find a hold by its target and row_key, which follow from the catalog. After a migration, stored holds are therefore
// moved to the spelling that the operations now use. A move never changes which row and column a hold stands for:
//
//	a table or column has a new name    the file's Renames give the target and the recipe; row_key stays
//	the key has other columns or types  the old key finds the row, which gives row_key
//
// If neither applies, the holds are stranded. The agent never guesses where to return them.

// StoredHolds is the holds that have one target and recipe.
type StoredHolds struct{ Target, Recipe string }

// Move has the new target, recipe and row keys for some stored holds.
type Move struct {
	Target, Recipe string
	// RecipeOfOldKey is for a hold whose row is missing. That hold keeps its row_key, by which expiry waits for the row.
	RecipeOfOldKey string
	// Old finds the rows by their old keys. It is nil if row_key stays.
	Old *Returner
	// IsTentative means that a hold moves only if its row_key changes. Such a move must be tried, because the catalog
	// does not show whether a key's type has changed.
	IsTentative bool
	key         []*Column
}

// StrandedError says why the agent cannot tell what some holds stand for.
type StrandedError struct {
	IsAmbiguous bool // the holds' recipe still fits the table, so expiry would not notice the problem

	cause, advice string
	held          StoredHolds
	recipe        recipe
	table         *Table // nil if it is missing
}

func (e *StrandedError) Error() string { return e.cause + ": " + e.advice }

// PlanMove returns the move of some holds, or nil if they need none. Any error but a StrandedError is from readTable.
func (f File) PlanMove(held StoredHolds, readTable func(TableName) (*Table, error)) (*Move, error) {
	r, known := readWholeRecipe(held.Recipe)
	if !known { // a later version has stored the recipe, and a move could drop its unknown fields
		return nil, nil //nolint:nilnil // no move
	}
	old := r
	found, rival, err := f.locate(old, readTable)
	if err != nil {
		return nil, err
	}
	table, stranded := found.table, &StrandedError{held: held, recipe: r}
	if table != nil && table.Unusable == "" {
		r.rename(table, found.column, f.Renames())
		stranded.table, stranded.recipe = table, r
		stranded.cause, stranded.advice = old.ambiguousKey(table, f.Renames())
		if rival != "" {
			stranded.cause = "renamed gives their column the name " + rival + ", but the file holds both"
			stranded.advice = "hold only the new column until the holds have followed; before you reuse an old name, remove its entry"
		}
		if stranded.IsAmbiguous = stranded.cause != ""; stranded.IsAmbiguous {
			return nil, stranded
		}
	}
	returner, err := f.Dialect.NewReturner(r.encode(), func(TableName) (*Table, error) { return table, nil })
	if err != nil {
		stranded.cause, stranded.advice = err.Error(), old.repair(stranded.table, f.Renames())
		return nil, stranded
	}
	move := &Move{Target: table.target(returner.w.column), RecipeOfOldKey: r.encode(), Old: returner, key: returner.presentKey()}
	lackedPadded := r.Padded == nil
	r.setKey(f.Dialect, move.key)
	move.Recipe = r.encode()
	if lackedPadded { // 0.8.0 does not store that field, which is no reason to rewrite a hold
		r.Padded = nil
	}
	move.IsTentative = held == StoredHolds{move.Target, r.encode()}
	if r.encode() == move.RecipeOfOldKey && slices.ContainsFunc(move.key, f.Dialect.hasSeveralSpellings) {
		if move.Old = nil; move.IsTentative { // instances could disagree about row_key for ever
			return nil, nil //nolint:nilnil // no move
		}
	}
	return move, nil
}

// Renames returns the file's section "renamed", or nil.
func (f File) Renames() *Renames {
	if len(f.Operations) == 0 {
		return nil
	}
	return f.Operations[0].Renames
}

// place is a table, and perhaps its column, in which some holds may now belong.
type place struct {
	table  *Table
	column *Column
}

// locate finds the table and column to which some holds now belong, by following the file's renames. A migration may
// keep the old column or reuse its name, so locate prefers a column on which the file makes holds. Otherwise it takes
// the first name that exists. rival is a second candidate on which the file makes holds, if there is one.
func (f File) locate(r recipe, readTable func(TableName) (*Table, error)) (found place, rival string, err error) {
	var held []place
	for _, name := range f.Renames().tableNames(r.tableName()) {
		t, err := readTable(name)
		if err != nil {
			return place{}, "", err
		} else if t == nil {
			continue
		}
		columns := t.existing(f.Renames().columnNames(r.tableName(), r.Column))
		for _, c := range columns {
			if t.Unusable == "" && f.MakesHoldsOn(t.target(c)) {
				held = append(held, place{t, c})
			}
		}
		if found.table == nil || found.table.Unusable != "" { // a view may have the old name
			if found = (place{table: t}); len(columns) > 0 {
				found.column = columns[0]
			}
		}
	}
	if len(held) > 0 && (!f.IsProvisional || found.column == nil) {
		found = held[0]
	}
	for _, other := range held[min(1, len(held)):] {
		if target := other.table.target(other.column); target != held[0].table.target(held[0].column) {
			rival = target
		}
	}
	return found, rival, nil
}

func readWholeRecipe(encoded string) (r recipe, known bool) {
	decoder := json.NewDecoder(strings.NewReader(encoded))
	decoder.DisallowUnknownFields()
	known = decoder.Decode(&r) == nil && r.isValid()
	return r, known
}

func (r *recipe) tableName() TableName { return TableName{r.Schema, r.Table} }

// rename gives the recipe the present names of its table and columns. held is nil if the held column is missing.
func (r *recipe) rename(t *Table, held *Column, renames *Renames) {
	old := r.tableName()
	present := func(name string) string {
		if columns := t.existing(renames.columnNames(old, name)); len(columns) > 0 {
			return columns[0].Name
		}
		return name
	}
	all := func(names []string) (renamed []string) {
		for _, name := range names {
			renamed = append(renamed, present(name))
		}
		return renamed
	}
	r.Schema, r.Table, r.Key, r.Hex, r.Padded = t.heldSchema(), t.Name, all(r.Key), all(r.Hex), all(r.Padded)
	if held != nil {
		r.Column = held.Name
	}
	if r.Version != "" {
		r.Version = present(r.Version)
	}
}

// ambiguousKey describes a renamed key column whose old name exists too. New holds may store that name as well, so the agent cannot
// tell which column a hold means. Both results are empty if there is no such column.
func (r *recipe) ambiguousKey(t *Table, renames *Renames) (cause, advice string) {
	for _, name := range r.Key {
		if columns := t.existing(renames.columnNames(r.tableName(), name)); len(columns) > 1 {
			return fmt.Sprintf("their key %s is listed under renamed, but %s has both %s and %s", name, t.Name, columns[0].Name, columns[1].Name),
				"if the first has new values, delete the older holds, and correct their rows; then remove the entry"
		}
	}
	return "", ""
}

// repair returns the advice for stranded holds. t is nil if their table is missing.
func (r *recipe) repair(t *Table, renames *Renames) string {
	const (
		add     = "if it has a new name, add renamed: {%s: {%s: NEW_NAME}} to the operations file; if it is gone, delete the holds"
		correct = "renamed gives it the name %s, which is missing too: correct that entry; if it is gone, delete the holds"
	)
	if tables := renames.tableNames(r.tableName()); t == nil && len(tables) > 1 {
		return fmt.Sprintf(correct, tables[len(tables)-1].Name)
	} else if t == nil {
		return fmt.Sprintf(add, "tables", r.Table)
	}
	for _, name := range append([]string{r.Column}, r.Key...) {
		switch names := renames.columnNames(r.tableName(), name); {
		case len(t.existing(names)) > 0:
		case len(names) > 1:
			return fmt.Sprintf(correct, names[len(names)-1])
		default:
			return fmt.Sprintf(add, "columns", t.Name+"."+name)
		}
	}
	return "create a unique index on it until the agent has moved the holds; or correct the rows, and delete the holds"
}

// presentKey returns the columns by which a new hold would name its row. It must agree with withHolds.
func (r *Returner) presentKey() (key []*Column) {
	t := r.w.table
	if key = t.existing(t.Keys[0]); t.HasPrimaryKey && len(key) == len(t.Keys[0]) && !slices.ContainsFunc(key, (*Column).eludesFacts) {
		return key
	}
	return t.existing(t.Keys[slices.IndexFunc(t.Keys, func(names []string) bool { return sameSet(names, namesOf(r.w.key)) })])
}

// NewKeys returns a query that yields two values for each row that exists: its first position in rows, and
// its new row_key.
func (m *Move) NewKeys(rows []*HeldRow) string {
	w := &m.Old.w
	return "SELECT " + choose(rows, strconv.Itoa) + ", " + w.encode(m.key...) + " FROM " + w.qualified(w.table) + m.Old.whereAny(rows)
}

// Unfinished returns the error for holds whose move has failed.
func (m *Move) Unfinished(cause error) *StrandedError {
	return &StrandedError{
		cause: "moving them has failed: " + cause.Error(), held: StoredHolds{Target: m.Target},
		advice: "the agent retries; if their keys have new values, correct the rows, and delete the holds",
	}
}
