package change

import (
	"strings"
	"testing"

	"go.yaml.in/yaml/v4"
)

func TestOnlyKnownShapesAreMerged(t *testing.T) {
	log := &Table{Schema: "public", Name: "log", Columns: []Column{{Name: "site", Kind: Integer, Bits: 32}}}
	tables := map[TableName]*Table{{Name: "stock"}: stock, {Name: "log"}: log}
	for text, want := range map[string]int{
		`{take: stock.quantity, KEY}`: 1,
		`{take: stock.quantity, KEY, amount: 2, min: allocated, if: active, touch: seen}`: 1,
		`{changes: [{take: stock.quantity, KEY}, {give: stock.allocated, KEY}]}`:          2,

		`{take: stock.quantity, KEY, version: allocated}`:                         0,
		`{take: stock.quantity, KEY, acknowledge: [future]}`:                      0,
		`{take: stock.quantity, KEY, if: {allocated: {not: 1}}}`:                  0,
		`{take: stock.quantity, KEY, if: {allocated: [1, 2]}}`:                    0,
		`{take: stock.quantity, KEY, if: {allocated: {param: owner}}}`:            0,
		`{take: stock.quantity, KEY, if: {seen: {after: now}}}`:                   0,
		`{free: stock.allocated, KEY}`:                                            0,
		`{take: stock.quantity, KEY, nulls: zero}`:                                0,
		`{use: stock.allocated, KEY, max: quantity}`:                              0,
		`{changes: [{take: stock.quantity, KEY}, {append: log, values: [site]}]}`: 0,
		`{take: stock.tiny, KEY}`:                                                 0, // its key is exclusive
		`{claim: stock.active, KEY, from: true, to: false}`:                       0,
		`{changes: [{take: stock.quantity, KEY}, {read: stock.allocated, KEY}]}`:  0,
	} {
		var doc yaml.Node
		if err := yaml.Unmarshal([]byte("a: "+strings.ReplaceAll(text, "KEY", "by: [site, item]")), &doc); err != nil {
			t.Fatal(err)
		}
		op, err := Parse(doc.Content[0].Content[0], doc.Content[0].Content[1])
		if err != nil {
			t.Fatal(err)
		}
		for _, dialect := range []Dialect{PostgreSQL, MySQL} {
			derived := Compile(File{Dialect: dialect, Operations: []*Operation{op}, Tables: tables})["a"]
			if derived.Err != nil || len(derived.Mergeables) != want {
				t.Errorf("%s has %d mergeable changes, and the error %v; want %d", text, len(derived.Mergeables), derived.Err, want)
			}
		}
	}
}

func TestMergingDependsOnTheKey(t *testing.T) {
	wallet := &Table{
		Schema: "public", Name: "wallet", HasPrimaryKey: true, Keys: [][]string{{"id"}, {"handle"}, {"token"}},
		Columns: []Column{{Name: "token", Kind: UUID, Binary: true}},
	}
	for _, name := range []string{"id", "handle", "cents"} {
		wallet.Columns = append(wallet.Columns, Column{Name: name, Kind: Integer, Bits: 64})
	}
	for _, c := range []struct {
		text             string
		hasFacts, merged bool
	}{
		{"{take: wallet.cents, by: id}", true, true},
		{"{take: wallet.cents, by: handle}", true, false}, // each call must record the primary key
		{"{give: wallet.cents, by: handle}", true, false},
		{"{take: wallet.cents, by: handle}", false, true},
		{"{take: wallet.cents, by: token}", false, false},
	} {
		var doc yaml.Node
		if err := yaml.Unmarshal([]byte(c.text), &doc); err != nil {
			t.Fatal(err)
		}
		op, err := Parse(&yaml.Node{Value: "a"}, doc.Content[0])
		if err != nil {
			t.Fatal(err)
		}
		for _, dialect := range []Dialect{PostgreSQL, MySQL} {
			tables := map[TableName]*Table{{Name: "wallet"}: wallet}
			got := Compile(File{Dialect: dialect, Operations: []*Operation{op}, Tables: tables, HasFacts: c.hasFacts})["a"]
			if got.Err != nil || (got.Mergeables != nil) != c.merged {
				t.Errorf("%+v: got %d mergeable changes and the error %v", c, len(got.Mergeables), got.Err)
			}
		}
	}
}

func TestPartitionsOfPostgreSQLAreNotMerged(t *testing.T) {
	tables := map[TableName]*Table{{Name: "wallet"}: {
		Schema: "public", Name: "wallet", Keys: [][]string{{"id"}}, Partitioned: true,
		Columns: []Column{{Name: "id", Kind: Integer, Bits: 64}, {Name: "cents", Kind: Integer, Bits: 64}},
	}}
	var doc yaml.Node
	if err := yaml.Unmarshal([]byte("{take: wallet.cents, by: id}"), &doc); err != nil {
		t.Fatal(err)
	}
	op, err := Parse(&yaml.Node{Value: "a"}, doc.Content[0])
	if err != nil {
		t.Fatal(err)
	}
	for dialect, want := range map[Dialect]int{PostgreSQL: 0, MySQL: 1} {
		got := Compile(File{Dialect: dialect, Operations: []*Operation{op}, Tables: tables})["a"]
		if got.Err != nil || len(got.Mergeables) != want {
			t.Errorf("dialect %v: got %d mergeable changes and the error %v, want %d", dialect, len(got.Mergeables), got.Err, want)
		}
	}
}

// A give's reserve writes nothing, so only its queries can refuse the call.
func TestOnlyQueriesThatAWriteRepeatsAreImplied(t *testing.T) {
	tables := map[TableName]*Table{{Name: "wallet"}: {
		Schema: "public", Name: "wallet", Keys: [][]string{{"id"}},
		Columns: []Column{{Name: "id", Kind: Integer, Bits: 64}, {Name: "cents", Kind: Integer, Bits: 64, Nullable: true}},
	}}
	for verb, want := range map[string]int{"take": 3, "give": 0} { // not_found, null_value and overflow
		var doc yaml.Node
		if err := yaml.Unmarshal([]byte("{"+verb+": wallet.cents, by: id}"), &doc); err != nil {
			t.Fatal(err)
		}
		op, err := Parse(&yaml.Node{Value: "a"}, doc.Content[0])
		if err != nil {
			t.Fatal(err)
		}
		got := Compile(File{Dialect: MySQL, Operations: []*Operation{op}, Tables: tables})["a"]
		if got.Err != nil || len(got.Statements) <= want {
			t.Fatalf("%s: got %d statements and the error %v", verb, len(got.Statements), got.Err)
		}
		for i, s := range got.Statements {
			if s.Implied != (i < want) {
				t.Errorf("%s: statement %d has Implied = %t", verb, i, s.Implied)
			}
		}
	}
}
