package change

import (
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"math/big"
	"slices"
	"strconv"
	"strings"
)

// recipe says how to return a hold without its operations file. Holds store it as JSON, so it must stay readable. It has
// names rather than SQL, so that it outlives a change of types, and one statement can return many holds.
type recipe struct {
	Verb         string   `json:"verb"`
	Schema       string   `json:"schema,omitempty"`
	Table        string   `json:"table"`
	Column       string   `json:"column"`
	Key          []string `json:"key"`           // the columns of row_key
	Hex          []string `json:"hex,omitempty"` // the columns that row_key has in hexadecimal
	Version      string   `json:"version,omitempty"`
	From         *string  `json:"from,omitempty"` // of a claim
	NullsAreZero bool     `json:"nulls_are_zero,omitempty"`
	Padded       []string `json:"padded,omitempty"` // the columns of row_key whose trailing spaces mean nothing
}

func (h holdWriter) recipe() string {
	r := recipe{Verb: h.keyword, Schema: h.table.heldSchema(), Table: h.table.Name, Column: h.column.Name, NullsAreZero: h.nullsAreZero}
	if h.omitsSchemaOf(h.table) { // the hold must return to the table from which it was taken
		r.Schema = ""
	}
	r.setKey(h.Dialect, h.rowKey)
	if h.version != nil {
		r.Version = h.version.Name
	}
	if h.from.set {
		r.From = &h.from.text
	}
	return r.encode()
}

func (r *recipe) setKey(d Dialect, key []*Column) {
	r.Key, r.Hex, r.Padded = nil, nil, nil
	for _, column := range key {
		r.Key = append(r.Key, column.Name)
		if d.encodesAsHex(column) {
			r.Hex = append(r.Hex, column.Name)
		}
		if strings.HasPrefix(column.Type, "character(") { // PostgreSQL's char(n); a conversion to another type removes the spaces
			r.Padded = append(r.Padded, column.Name)
		}
	}
}

func (r *recipe) encode() string {
	encoded, _ := json.Marshal(r) //nolint:errchkjson // it has only strings and a boolean
	return string(encoded)
}

func (r *recipe) isValid() bool {
	v := verbNamed(r.Verb)
	return len(r.Key) > 0 && v != nil && v.profile().holds != nil
}

// hasSameKey returns the condition that a hold spells its row_key as the change does. Around a migration, the same text
// can stand for another row. stored is the SQL name of the hold's recipe column.
func (h holdWriter) hasSameKey(stored string) string {
	var r recipe
	r.setKey(h.Dialect, h.rowKey)
	r.Padded = nil // 0.8.0 does not store it
	_, key, _ := strings.Cut(strings.TrimSuffix(r.encode(), "}"), `"column":"",`)
	condition := "POSITION(" + h.TextLiteral(key) + " IN " + stored + ") > 0"
	if r.Hex == nil && h.encodesAsHex(&Column{Kind: Text}) {
		condition += ` AND POSITION('"hex":' IN ` + stored + ") = 0"
	}
	return "(" + stored + " IS NULL OR " + condition + ")"
}

// Returner builds the statements that return the expired holds of one recipe. They have no placeholders.
type Returner struct {
	w           writer
	key         []*Column
	hex, padded []string // see recipe
}

// NewReturner reads a recipe, and the table that it names. readTable returns nil if the table does not exist.
func (d Dialect) NewReturner(encoded string, readTable func(TableName) (*Table, error)) (*Returner, error) {
	var r recipe
	if json.Unmarshal([]byte(encoded), &r) != nil || !r.isValid() {
		return nil, errors.New("this version of the agent cannot read its recipe")
	}
	table, err := readTable(TableName{r.Schema, r.Table})
	switch {
	case err != nil:
		return nil, err
	case table == nil:
		return nil, fmt.Errorf("there is no table %s, or the agent's role cannot see it", r.Table)
	case table.Unusable != "":
		return nil, fmt.Errorf("table %s %s", r.Table, table.Unusable)
	}
	table = table.withNumbers(func(string) bool { return true }) // a numeric tinyint(1) still accepts true and false
	ch := &change{declaration: declarationOf(verbNamed(r.Verb)), table: table}
	ch.nullsAreZero = r.NullsAreZero
	if r.From != nil {
		ch.from = constant{*r.From, true}
	}
	if version, err := table.column(r.Version); err == nil && version.Kind == Integer { // a migration may have dropped it
		ch.version = version
	}
	if ch.column, err = table.column(r.Column); err != nil {
		return nil, err
	}
	returner := &Returner{w: writer{Dialect: d, change: ch}, hex: r.Hex, padded: r.Padded}
	for _, name := range r.Key {
		column, err := table.column(name)
		if err != nil {
			return nil, err
		}
		returner.key, ch.key = append(returner.key, column), append(ch.key, field{Column: column})
	}
	if !table.hasKey(r.Key) {
		return nil, fmt.Errorf("%s is no longer a unique key of %s", listOf(r.Key), table.Name)
	}
	return returner, nil
}

// HeldRow is a row that has expired holds.
type HeldRow struct {
	condition string
	literals  []string
	amount    big.Rat
	values    []string // the held values of the row's claims, as literals
}

// Row returns the row that a hold's row_key names.
func (r *Returner) Row(rowKey string) (*HeldRow, error) {
	if row := r.rowOf(r.valuesOf(rowKey)); row != nil {
		return row, nil
	}
	return nil, fmt.Errorf("its row_key does not fit the key of %s", r.w.table.Name)
}

// Candidates returns the row that a row_key names, followed by the rows that the key may name after a change of
// its columns' types.
func (r *Returner) Candidates(rowKey string) (rows []*HeldRow) {
	values := r.valuesOf(rowKey)
	spellings := [][]string{values}
	for i, value := range values {
		for _, earlier := range spellings { // range does not see what the loop appends
			for _, converted := range r.w.conversions(r.key[i], value) {
				spellings = append(spellings, slices.Replace(slices.Clone(earlier), i, i+1, converted))
			}
		}
	}
	for _, spelling := range spellings {
		if row := r.rowOf(spelling); row != nil {
			rows = append(rows, row)
		}
	}
	return rows
}

// valuesOf returns one value for each column of the key, or nil.
func (r *Returner) valuesOf(rowKey string) []string {
	values := r.w.splitKey(rowKey)
	if len(values) != len(r.key) {
		return nil
	}
	for i, column := range r.key {
		if slices.Contains(r.padded, column.Name) {
			values[i] = strings.TrimRight(values[i], " ")
		}
		if slices.Contains(r.hex, column.Name) {
			decoded, err := hex.DecodeString(values[i])
			if err != nil {
				return nil
			}
			values[i] = string(decoded)
		}
	}
	return values
}

const uuidLength = 16 // in bytes

// uuidBytes returns nil unless the text is a UUID, with or without its hyphens.
func uuidBytes(text string) []byte {
	if id, err := hex.DecodeString(strings.ReplaceAll(text, "-", "")); err == nil && len(id) == uuidLength {
		return id
	}
	return nil
}

// rowOf returns nil unless the values fit the present types of the key.
func (r *Returner) rowOf(values []string) *HeldRow {
	if values == nil {
		return nil
	}
	row, conditions := &HeldRow{}, make([]string, len(values))
	for i, column := range r.key {
		literal, ok := r.w.keyLiteral(column, values[i])
		if !ok {
			return nil
		}
		row.literals, conditions[i] = append(row.literals, literal), r.w.quote(column.Name)+" = "+literal
	}
	row.condition = strings.Join(conditions, " AND ")
	return row
}

// Add adds a hold to what Return gives back to its row.
func (r *Returner) Add(row *HeldRow, amount, heldValue string) error {
	n, ok := new(big.Rat).SetString(amount)
	if !ok {
		return fmt.Errorf("its amount %.64q is not a number", amount)
	}
	row.amount.Add(&row.amount, n)
	row.values = append(row.values, r.w.TextLiteral(heldValue))
	return nil
}

func (r *Returner) whereAny(rows []*HeldRow) string {
	terms := make([]string, len(rows))
	for i, row := range rows {
		if terms[i] = row.condition; len(r.key) == 1 {
			terms[i] = row.literals[0]
		}
	}
	if len(r.key) == 1 { // the servers plan this faster
		return " WHERE " + r.w.quote(r.key[0].Name) + " IN (" + strings.Join(terms, ", ") + ")"
	}
	return " WHERE (" + strings.Join(terms, " OR ") + ")"
}

func choose(rows []*HeldRow, value func(i int) string) string {
	var out strings.Builder
	for i, row := range rows {
		out.WriteString(" WHEN " + row.condition + " THEN " + value(i))
	}
	return "CASE" + out.String() + " END"
}

// Find returns a query for the position of each row that exists, from 0.
func (r *Returner) Find(rows []*HeldRow) string {
	return "SELECT " + choose(rows, strconv.Itoa) + " FROM " + r.w.qualified(r.w.table) + r.whereAny(rows)
}

// Lock is like Find, but its query also locks the rows in the same way as Return.
func (r *Returner) Lock(rows []*HeldRow) string { return r.Find(rows) + r.w.forUpdate() }

// MayBeShort returns the condition that selects the holds that FindShort checks, which are those of a use.
func (d Dialect) MayBeShort() string {
	return "kind = " + d.TextLiteral(use.profile().keyword) + " AND recipe IS NOT NULL"
}

// FindShort returns a query that yields a Shortfall for each row whose counter is less than Return would subtract. It
// returns "" if Return subtracts nothing.
func (r *Returner) FindShort(rows []*HeldRow) string {
	rows = slices.DeleteFunc(slices.Clone(rows), func(row *HeldRow) bool { return row.amount.Sign() == 0 })
	return r.findLess(rows, choose(rows, func(i int) string { return format(&rows[i].amount) }))
}

// FindShortOfAll is like FindShort, but compares each counter with all holds of its row, which can be many. One
// statement reads both the counter and the holds, so no lock is needed.
func (r *Returner) FindShortOfAll(rows []*HeldRow) string {
	h := holdWriter{writer: &r.w, rowKey: r.key}
	return r.findLess(rows, h.totalHeld(use, h.hasSameKey("recipe")))
}

func (r *Returner) findLess(rows []*HeldRow, held string) string {
	w := &r.w
	if w.verb != use || len(rows) == 0 {
		return ""
	}
	found := "COALESCE(" + w.quote(w.column.Name) + ", 0)"
	return fmt.Sprintf("SELECT %s, %s, %s FROM %s%s AND %[2]s < %[3]s", w.subject(), found, held, w.qualified(w.table), r.whereAny(rows))
}

// Return returns the statement that gives back what Add has added to the rows. The statement must change every row.
func (r *Returner) Return(rows []*HeldRow) string {
	w := &r.w
	return w.updateSet([]string{w.holds.expire(w, rows)}, w.version != nil) + r.whereAny(rows)
}
