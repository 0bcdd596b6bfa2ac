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
// If neither applies, the holds are stranded. They are never returned to a guess.

// StoredHolds is the holds that have one target and recipe.
type StoredHolds struct {
	Target, Recipe string
	SampleKeys     []string // the lowest and highest row_key
}

// Move says what some stored holds should have instead.
type Move struct {
	Target, Recipe string
	// Old finds the rows by their old keys. It is nil if row_key stays.
	Old *Returner
	key []*Column
}

// StrandedError says why the agent cannot tell what some holds stand for.
type StrandedError struct {
	cause, advice string
	target        string
	recipe        recipe
	table         *Table // nil if it is missing
}

func (e *StrandedError) Error() string { return e.cause + ": " + e.advice }

// PlanMove returns the next move of some holds, or nil if they need none. Any error but a StrandedError is from readTable.
func (d Dialect) PlanMove(held StoredHolds, renames *Renames, readTable func(TableName) (*Table, error)) (*Move, error) {
	r, known := readWholeRecipe(held.Recipe)
	if !known { // a later version has stored it, and a move could lose a part
		return nil, nil //nolint:nilnil // no move
	}
	old := TableName{r.Schema, r.Table}
	table, err := readTable(old)
	if name, renamed := renames.table(old); err == nil && renamed && (table == nil || table.Unusable != "") { // a view may have the old name
		table, err = readTable(name)
	}
	if err != nil {
		return nil, err
	}
	stranded := &StrandedError{target: held.Target, recipe: r}
	if table != nil && table.Unusable == "" {
		r.rename(table, renames)
		stranded.table, stranded.recipe = table, r
	}
	returner, err := d.NewReturner(r.encode(), func(TableName) (*Table, error) { return table, nil })
	if err != nil {
		stranded.cause, stranded.advice = err.Error(), r.repair(stranded.table)
		return nil, stranded
	}
	move := &Move{Target: table.target(returner.w.column), Recipe: r.encode()}
	if move.Target != held.Target || move.Recipe != held.Recipe { // on its own, because it also applies to holds whose rows are missing
		return move, nil
	}
	move.Old, move.key = returner, returner.presentKey()
	r.setKey(d, move.key)
	move.Recipe = r.encode()
	if move.Recipe == held.Recipe && !slices.ContainsFunc(held.SampleKeys, func(key string) bool { return !d.fitsTypes(key, move.key) }) {
		return nil, nil //nolint:nilnil // no move
	}
	return move, nil
}

func readWholeRecipe(encoded string) (r recipe, known bool) {
	decoder := json.NewDecoder(strings.NewReader(encoded))
	decoder.DisallowUnknownFields()
	known = decoder.Decode(&r) == nil && r.isValid()
	return r, known
}

// rename gives the recipe the present names of its table and columns.
func (r *recipe) rename(t *Table, renames *Renames) {
	old := TableName{r.Schema, r.Table}
	all := func(names []string) (present []string) {
		for _, name := range names {
			present = append(present, renames.column(t, old, name))
		}
		return present
	}
	r.Schema, r.Table, r.Column, r.Key, r.Hex = t.heldSchema(), t.Name, renames.column(t, old, r.Column), all(r.Key), all(r.Hex)
	if r.Version != "" {
		r.Version = renames.column(t, old, r.Version)
	}
}

// repair returns the advice for stranded holds. t is nil if their table is missing.
func (r *recipe) repair(t *Table) string {
	const advice = "if it has a new name, add renamed: {%s: {%s: NEW_NAME}} to the operations file; if it is gone, delete the holds"
	if t == nil {
		return fmt.Sprintf(advice, "tables", r.Table)
	}
	for _, name := range append([]string{r.Column}, r.Key...) {
		if _, err := t.column(name); err != nil {
			return fmt.Sprintf(advice, "columns", t.Name+"."+name)
		}
	}
	return "create a unique index on it until the agent has moved the holds; or correct the rows, and delete the holds"
}

// presentKey returns the columns by which a new hold would name its row. It must agree with withHolds.
func (r *Returner) presentKey() (key []*Column) {
	t := r.w.table
	columns := func(names []string) (all []*Column) {
		for _, name := range names {
			if column, err := t.column(name); err == nil {
				all = append(all, column)
			}
		}
		return all
	}
	if key = columns(t.Keys[0]); t.HasPrimaryKey && len(key) == len(t.Keys[0]) && !slices.ContainsFunc(key, (*Column).eludesFacts) {
		return key
	}
	return columns(t.Keys[slices.IndexFunc(t.Keys, func(names []string) bool { return sameSet(names, namesOf(r.w.key)) })])
}

// fitsTypes reports whether a row_key has the form that the present types of its columns give it.
func (d Dialect) fitsTypes(rowKey string, key []*Column) bool {
	values := d.splitKey(rowKey)
	if len(values) != len(key) {
		return false
	}
	for i, c := range key {
		_, fraction, _ := strings.Cut(values[i], ".")
		hasScale := c.Kind == Integer || c.Kind == Decimal && c.Precision > 0
		if hasScale && len(fraction) != max(c.Scale, 0) || !d.isQuotedAs(rowKey, i, c) {
			return false
		}
	}
	return true
}

// NewKeys returns a query for the position and the new row_key of each row that exists.
func (m *Move) NewKeys(rows []*HeldRow) string {
	w := &m.Old.w
	return "SELECT " + choose(rows, strconv.Itoa) + ", " + w.encode(m.key...) + " FROM " + w.qualified(w.table) + m.Old.whereAny(rows)
}

// Unfinished returns the error for holds whose move has failed.
func (m *Move) Unfinished(cause error) *StrandedError {
	return &StrandedError{
		cause: "moving them has failed: " + cause.Error(), target: m.Target,
		advice: "the agent retries; if their keys have new values, correct the rows, and delete the holds",
	}
}

// Concerns reports whether stranded holds may belong to a column that the operation can hold.
func (f File) Concerns(op *Operation, e *StrandedError) bool {
	return slices.ContainsFunc(op.changes, func(d *declaration) bool { return d.canBeHeld() && f.mayBelong(e, d) })
}

// MakesHoldsOn reports whether the file makes holds on a column.
func (f File) MakesHoldsOn(target string) bool {
	return slices.ContainsFunc(f.Operations, func(op *Operation) bool {
		return op.MakesHolds() && slices.ContainsFunc(op.changes, func(d *declaration) bool { return f.targetOf(d) == target })
	})
}

// Endangers reports whether the operation must wait for stranded holds. A claim would not delete those holds, which could later free
// what the claim has sold. A variant on their own target could take a hold for that of another row.
func (f File) Endangers(op *Operation, e *StrandedError) bool {
	return slices.ContainsFunc(op.changes, func(d *declaration) bool {
		return d.canBeHeld() && (d.meetsHolds && f.mayBelong(e, d) || op.IsVariant() && f.targetOf(d) == e.target)
	})
}

// mayBelong reports whether the change has the column of stranded holds, or a held column that shares a part of its name with theirs.
func (f File) mayBelong(e *StrandedError, d *declaration) bool {
	target, t, r := f.targetOf(d), f.Tables[d.table], e.recipe
	if target == "" || target == e.target {
		return target != ""
	}
	similar := t.Name == r.Table || strings.EqualFold(d.column, r.Column)
	if e.table != nil {
		column, err := e.table.column(r.Column)
		similar = t.is(e.table) && (err != nil || t.target(column) == target)
	}
	holdsAlike := func(other *declaration) bool { return other.keyword == r.Verb && f.targetOf(other) == target }
	return similar && slices.ContainsFunc(f.Operations, func(op *Operation) bool {
		return op.MakesHolds() && slices.ContainsFunc(op.changes, holdsAlike)
	})
}

// targetOf returns "" if the change's column does not exist.
func (f File) targetOf(d *declaration) string {
	if t := f.Tables[d.table]; t != nil {
		if column, err := t.column(d.column); err == nil {
			return t.target(column)
		}
	}
	return ""
}
