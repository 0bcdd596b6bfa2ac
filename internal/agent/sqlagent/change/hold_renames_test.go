package change

import (
	"fmt"
	"strings"
	"testing"

	"go.yaml.in/yaml/v4"
)

func TestMalformedRenamesAreRejected(t *testing.T) {
	for text, want := range map[string]string{
		"{item: product}":                               "item",
		"{tables: [item]}":                              "name: value",
		"{tables: {item: }}":                            "as in item: product",
		"{tables: {a.b.c: product}}":                    "as in item: product",
		"{columns: {allocated: reserved}}":              "as in item.allocated: reserved",
		"{columns: {item.allocated: product.reserved}}": "as in item.allocated: reserved",
		"{columns: {item.allocated: [reserved]}}":       "as in item.allocated: reserved",
	} {
		var doc yaml.Node
		if err := yaml.Unmarshal([]byte(text), &doc); err != nil {
			t.Fatal(err)
		}
		if _, err := ParseRenames(doc.Content[0]); !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("%s: %v; want %q", text, err, want)
		}
	}
}

func TestRenamesFormChains(t *testing.T) {
	var doc yaml.Node
	text := "{tables: {shop.item: product, product: store.article}, columns: {item.a: b, store.article.b: c, product.c: a}}"
	if err := yaml.Unmarshal([]byte(text), &doc); err != nil {
		t.Fatal(err)
	}
	renames, err := ParseRenames(doc.Content[0])
	if err != nil {
		t.Fatal(err)
	}
	for table, want := range map[TableName]string{
		{"shop", "item"}:     "[{shop item} {shop product} {store article}] [a b c]",
		{"other", "item"}:    "[{other item}] [a b]",
		{"store", "article"}: "[{store article}] [a]",
	} {
		var tables []struct{ Schema, Name string }
		for _, name := range renames.tableNames(table) {
			tables = append(tables, name)
		}
		if got := fmt.Sprint(tables, renames.columnNames(table, "a")); got != want {
			t.Errorf("%v: got %s, want %s", table, got, want)
		}
	}
}
