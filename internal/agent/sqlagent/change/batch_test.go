package change

import (
	"strings"
	"testing"

	"go.yaml.in/yaml/v3"
)

func TestOnlyKnownShapesHaveBatches(t *testing.T) {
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
			if derived.Err != nil || len(derived.Batches) != want {
				t.Errorf("%s has %d batches, and the error %v; want %d", text, len(derived.Batches), derived.Err, want)
			}
		}
	}
}
