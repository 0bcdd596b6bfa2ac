package change

import (
	"fmt"
	"strings"
	"testing"

	"go.yaml.in/yaml/v3"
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

func TestRenameAppliesOnlyToNameThatIsGone(t *testing.T) {
	renames := &Renames{columns: []rename{{[]string{"shop", "item", "allocated"}, []string{"reserved"}}}}
	for _, c := range []struct{ schema, other, want string }{
		{"shop", "id", "reserved"}, {"shop", "allocated", "allocated"}, {"store", "id", "allocated"},
	} {
		table := &Table{Schema: c.schema, Name: "item", Columns: []Column{{Name: "reserved"}, {Name: c.other}}}
		if got := renames.column(table, TableName{c.schema, "item"}, "allocated"); got != c.want {
			t.Errorf("%+v: the hold's column is %s", c, got)
		}
	}
}
