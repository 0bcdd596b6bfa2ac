package change

import (
	"bytes"
	"cmp"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"go.yaml.in/yaml/v4"

	"github.com/assent-tx/assent/internal/test/support/testkit"
	"github.com/assent-tx/assent/internal/text/yamlfile"
)

var updateGolden = flag.Bool("update", false, "rewrite the golden files in testdata")

// TestGolden compiles each testdata/NAME.yaml, and compares the result with NAME.postgres.golden and NAME.mysql.golden.
// Each YAML document is a separate operations file, for the tables of goldenTables.
func TestGolden(t *testing.T) {
	inputs, err := filepath.Glob("testdata/*.yaml")
	if err != nil || len(inputs) == 0 {
		t.Fatalf("no inputs: %v", err)
	}
	for _, input := range inputs {
		text, err := os.ReadFile(input)
		testkit.NoError(t, err)
		for server, dialect := range map[string]Dialect{"postgres": PostgreSQL, "mysql": MySQL} {
			path := strings.TrimSuffix(input, "yaml") + server + ".golden"
			got := describeFiles(t, dialect, goldenTables(dialect), text)
			if *updateGolden {
				testkit.NoError(t, os.WriteFile(path, []byte(got), 0o600))
			}
			if want, err := os.ReadFile(path); err != nil || got != string(want) {
				t.Errorf("%s differs (%v): run this test with -update, and review the diff", path, err)
			}
		}
	}
}

// goldenTables returns a small shop, as the catalog of a server would describe it.
func goldenTables(d Dialect) map[TableName]*Table {
	either := func(postgres, mysql Column) Column { return map[Dialect]Column{PostgreSQL: postgres, MySQL: mysql}[d] }
	var (
		integer   = Column{Type: "integer", Kind: Integer, Bits: 32}
		serial    = Column{Type: "integer", Kind: Integer, Bits: 32, HasDefault: true, Fresh: true}
		money     = Column{Type: "numeric(12,2)", Kind: Decimal, Precision: 12, Scale: 2}
		varchar   = Column{Type: "varchar(20)", Kind: Text, Length: 20}
		date      = Column{Type: "date", Kind: Date}
		count     = either(integer, Column{Type: "int unsigned", Kind: Integer, Bits: 32, Unsigned: true})
		boolean   = either(Column{Type: "boolean", Kind: Boolean}, Column{Type: "tinyint(1)", Kind: Boolean, Bits: 8})
		bit       = either(boolean, Column{Type: "bit(1)", Kind: Boolean, Bits: 1})
		uuid      = either(Column{Type: "uuid", Kind: UUID}, Column{Type: "binary(16)", Kind: UUID, Binary: true})
		timestamp = either(Column{Type: "timestamp without time zone", Kind: Timestamp}, Column{Type: "datetime", Kind: Timestamp})
	)
	column := func(name string, c Column) Column { // a ? makes it nullable
		c.Name, c.Nullable = strings.CutSuffix(name, "?")
		return c
	}
	refers := func(name, child, parent, key string) Constraint {
		return Constraint{
			Name: name, Kind: ForeignKey, Columns: []string{child}, Parent: TableName{"shop", parent}, ParentColumns: []string{key}, ParentIsReadable: true,
		}
	}
	tables := map[TableName]*Table{}
	add := func(name string, keys [][]string, columns []Column, constraints ...Constraint) {
		for _, key := range keys {
			constraints = append(constraints, Constraint{Name: name + "_" + key[0], Kind: Unique, Columns: key})
		}
		tables[TableName{Name: name}] = &Table{
			Schema: "shop", Name: name, InOwnDatabase: d == MySQL, HasPrimaryKey: true, Keys: keys, Columns: columns, Constraints: constraints,
		}
	}
	add("wallet", [][]string{{"id"}, {"handle"}, {"token"}}, []Column{
		column("id", integer), column("handle", varchar), column("token", uuid), column("cents", money), column("credit?", money),
		column("status?", varchar), column("is_open", boolean), column("ends?", timestamp), column("seen?", timestamp), column("v", integer),
	}, Constraint{Name: "overdraft", Kind: Check, Expression: "(cents >= -500)"})
	add("stock", [][]string{{"site", "item"}}, []Column{
		column("site", integer), column("item", varchar), column("quantity", count), column("allocated", count),
		column("sold?", integer), column("quota?", integer), column("seen?", timestamp), column("v", integer),
	}, Constraint{Name: "in_stock", Kind: Check, Expression: "(allocated <= quantity)"})
	add("room", [][]string{{"id"}, {"day"}}, []Column{
		column("id", uuid), column("day", date), column("beds", integer), column("booked", integer),
	})
	add("seat", [][]string{{"id"}, {"name"}}, []Column{
		column("id", integer), column("name", varchar), column("guest?", integer), column("state", varchar),
		column("seen?", timestamp), column("v", integer),
	}, refers("seat_guest", "guest", "wallet", "id"))
	add("entry", [][]string{{"id"}}, []Column{
		column("id", serial), column("wallet_id?", integer), column("handle?", varchar), column("cents", money), column("kind?", varchar),
		column("at?", timestamp),
	}, refers("entry_wallet", "wallet_id", "wallet", "id"), refers("entry_handle", "handle", "wallet", "handle"),
		Constraint{Name: "not_empty", Kind: Check, Expression: "(cents <> 0)"})
	add("voucher", [][]string{{"id"}, {"code"}, {"token"}}, []Column{
		column("id", serial), column("code", varchar), column("token", uuid), column("cents?", money), column("is_gift?", bit),
		column("at?", timestamp), column("v?", integer),
	})
	add("sale", [][]string{{"item", "buyer"}}, []Column{
		column("item", integer), column("buyer", integer), column("price?", money), column("tax?", Column{Type: "real", Kind: Float}),
	}, refers("sale_buyer", "buyer", "wallet", "id"))
	return tables
}

// describeFiles returns everything that is derived from each YAML document.
func describeFiles(t *testing.T, dialect Dialect, tables map[TableName]*Table, text []byte) string {
	var out strings.Builder
	for decoder := yaml.NewDecoder(bytes.NewReader(text)); ; {
		var doc struct {
			Operations   yaml.Node `yaml:"operations"`
			WithoutFacts bool      `yaml:"without_facts"`
			WithoutHolds bool      `yaml:"without_holds"`
			HeldTargets  []string  `yaml:"held_targets"`
			CommuteKeys  []string  `yaml:"commute_keys"`
		}
		err := decoder.Decode(&doc)
		if errors.Is(err, io.EOF) {
			return out.String()
		}
		testkit.NoError(t, err)
		f := File{
			Dialect: dialect, Tables: tables, HasFacts: !doc.WithoutFacts, HasHolds: !doc.WithoutHolds,
			HeldTargets: doc.HeldTargets, CommuteKeys: doc.CommuteKeys,
		}
		entries, err := yamlfile.Entries(&doc.Operations, "operations")
		testkit.NoError(t, err)
		for _, e := range entries {
			op, err := Parse(e.Key, e.Value)
			if err != nil {
				fmt.Fprintf(&out, "# error: %v\n\n", err)
				continue
			}
			f.Operations = append(append(f.Operations, op), op.Variants()...)
		}
		results := Compile(f)
		for _, op := range f.Operations {
			describe(t, &out, f, results[op.Name])
		}
	}
}

// describe writes the YAML of an operation, and then comments with what the YAML does not say.
func describe(t *testing.T, out *strings.Builder, f File, d Derived) {
	comment := func(label string, value any) { fmt.Fprintf(out, "# %s: %v\n", label, value) }
	defer out.WriteString("\n")
	if d.Err != nil {
		comment("error", d.Err)
		return
	}
	out.WriteString(d.YAML)
	comment("traits", fmt.Sprintf("contained=%t rehearses=%t facts=%t holds=%t", d.Contained, d.Rehearses, d.WantsFacts, len(d.HoldTargets) > 0))
	var rows []string
	for _, s := range d.Statements {
		switch {
		case s.IsRead:
			rows = append(rows, "result")
		case s.AnyRows:
			rows = append(rows, "any")
		case s.UsualRows != nil:
			rows = append(rows, fmt.Sprint("usually-", *s.UsualRows))
		default:
			rows = append(rows, "expected")
		}
	}
	comment("rows", rows)
	if d.ArgumentTypes != "" {
		comment("types", d.ArgumentTypes)
	}
	for _, phase := range []string{"reserve", "confirm", "cancel"} {
		if footprint := d.Footprints[phase]; len(footprint.Shares) > 0 {
			comment(phase+" shares", footprint.Shares)
		}
	}
	for _, text := range slices.Concat(d.Warnings, d.Advice) {
		comment("remark", text)
	}
	for _, m := range d.Mergeables {
		comment("merged by", fmt.Sprint(m.Key, " with the amount ", cmp.Or(m.Amount, m.Constant)))
		keys := [][]string{[]string{"1", "'a'"}[:len(m.Key)], []string{"2", "'b'"}[:len(m.Key)]}
		for i, s := range []*MergedStatement{m.Reserve, m.Confirm, m.Cancel} {
			if s == nil {
				continue
			}
			phase := fmt.Sprintf("  %s (writes=%t amounts=%t)", []string{"reserve", "confirm", "cancel"}[i], s.Writes, s.HasAmounts)
			if f.Dialect == PostgreSQL {
				comment(phase, s.SQL)
				continue
			}
			comment(phase, s.Expand(keys, []string{"10", "20"}))
			comment("    positions", s.ExpandPositions(keys, []string{"10", "10"}))
		}
	}
	for _, match := range storedRecipe.FindAllStringSubmatch(d.YAML, -1) {
		comment("expiry", describeExpiry(t, f, match[1]))
	}
}

var storedRecipe = regexp.MustCompile(`recipe = '(\{.*?\})'`)

// describeExpiry returns the statements that return a hold on each of two rows.
func describeExpiry(t *testing.T, f File, encoded string) string {
	r, err := f.Dialect.NewReturner(encoded, func(name TableName) (*Table, error) { return f.Tables[TableName{Name: name.Name}], nil })
	testkit.NoError(t, err)
	var rows []*HeldRow
	for _, values := range [][]string{{"31", "61"}, {"32", "62"}} {
		key := slices.Clone(values[:len(r.key)])
		for i, column := range r.key {
			if f.Dialect == PostgreSQL && column.Kind == UUID {
				key[i] = `"00000000-0000-0000-0000-0000000000` + key[i] + `"`
			}
		}
		rowKey := strings.Join(key, ",")
		if f.Dialect == PostgreSQL {
			rowKey = "[" + rowKey + "]"
		}
		row, err := r.Row(rowKey)
		testkit.NoError(t, err)
		testkit.NoError(t, r.Add(row, values[0], "held"))
		rows = append(rows, row)
	}
	return r.Lock(rows) + "\n#   " + r.Return(rows)
}
