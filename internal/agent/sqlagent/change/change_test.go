package change

import (
	"strings"
	"testing"

	"go.yaml.in/yaml/v4"

	"github.com/assent-tx/assent/internal/text/yamlfile"
)

// The rules that depend on a real catalog are tested in internal/test/integration/reservations.

var stock = &Table{
	Schema: "public", Name: "stock", Keys: [][]string{{"site", "item"}},
	Columns: []Column{
		{Name: "site", Kind: Integer, Bits: 32},
		{Name: "item", Kind: Text, Length: 8},
		{Name: "quantity", Kind: Integer, Bits: 32},
		{Name: "allocated", Kind: Integer, Bits: 32},
		{Name: "tiny", Kind: Integer, Bits: 8},
		{Name: "quota", Kind: Integer, Bits: 32, Nullable: true},
		{Name: "active", Kind: Boolean},
		{Name: "seen", Kind: Timestamp, Nullable: true},
		{Name: "op", Kind: Text, Nullable: true},
	},
}

// compile returns what is derived for the operation a, or the first error. KEY stands for the table's key.
func compile(text string, commuteKeys ...string) (string, error) {
	var doc yaml.Node
	if err := yaml.Unmarshal([]byte(strings.ReplaceAll(text, "KEY", "by: [site, item]")), &doc); err != nil || len(doc.Content) == 0 {
		return "", err
	}
	entries, err := yamlfile.Entries(doc.Content[0], "operations")
	f := File{Dialect: PostgreSQL, Tables: map[TableName]*Table{{Name: "stock"}: stock, {"public", "stock"}: stock}, CommuteKeys: commuteKeys}
	for _, e := range entries {
		if !IsDeclared(e.Value) {
			continue
		}
		op, err := Parse(e.Key, e.Value)
		if err != nil {
			return "", err
		}
		f.Operations = append(f.Operations, op)
	}
	if err != nil {
		return "", err
	}
	derived := Compile(f)["a"]
	return derived.YAML, derived.Err
}

func TestDerivedForm(t *testing.T) {
	const want = `a:
  # While quantity is at most 2147383647, its type has room for 1000 open changes.
  params:
    site: {type: integer, min: -2147483648, max: 2147483647}
    item: {type: string, max_length: 8}
    count: {type: integer, min: 1, max: 100}
  locks:
    - {key: 'stock/{site}/{item}', mode: commute}
  reserve:
    - sql: |-
        SELECT 1 FROM "public"."stock" WHERE "site" = $1 AND "item" = $2
      args: [site, item]
      expect: {rows: 1, code: not_found, message: no such stock}
    - sql: |-
        SELECT 1 FROM "public"."stock" WHERE "site" = $1 AND "item" = $2 AND "quantity" <= 2147383647
      args: [site, item]
      expect: {rows: 1, code: overflow, message: quantity is too close to the limit of its type}
    - sql: |-
        UPDATE "public"."stock" SET "quantity" = "quantity" - $1 WHERE "site" = $2 AND "item" = $3 AND "quantity" <= 2147383647 AND "quantity" >= $4
      args: [count, site, item, count]
      expect: {rows: 1, code: insufficient, message: insufficient quantity}
  confirm: []
  cancel:
    - sql: |-
        UPDATE "public"."stock" SET "quantity" = "quantity" + $1 WHERE "site" = $2 AND "item" = $3
      args: [count, site, item]
      expect: {rows: 1}
`
	if got, err := compile("a: {take: stock.quantity, KEY, amount: count, max_amount: 100}"); got != want {
		t.Errorf("got %v\n%s\nwant\n%s", err, got, want)
	}
}

func TestLockModes(t *testing.T) {
	const take, use = "a: {take: stock.quantity, KEY", "a: {use: stock.allocated, KEY, max: quantity}\nb: "
	const free, quota = "a: {free: stock.allocated, KEY}\nb: ", "a: {use: stock.allocated, KEY, max: quota"
	for text, why := range map[string]string{ // why the key is exclusive
		take + "}\nb: {give: stock.quantity, KEY}":                                           "",
		take + ", min: 5}\nb: {take: stock.quantity, KEY, min: 5.0}":                         "",
		take + ", min: allocated}":                                                           "",
		take + ", if: active}\nb: {claim: stock.active, KEY, from: true, to: false}":         "",
		take + "}\nb: {take: public.stock.quantity, by: [item, site], min: 5}":               "b takes from quantity with another minimum",
		take + ", min: allocated}\nb: {give: stock.allocated, KEY}":                          "it tests allocated, which b changes",
		take + ", if: {seen: null}}\nb: {give: stock.allocated, KEY, touch: seen}":           "it tests seen, which b changes",
		take + ", if: {quantity: 1}}":                                                        "it tests quantity, which a changes",
		take + ", max_amount: 2000000}":                                                      "has no room for 1000 open changes",
		"a: {give: stock.tiny, KEY}":                                                         "has no room for 1000 open changes of 63",
		"a: {changes: [{take: stock.quantity, KEY}, {read: stock.quantity, KEY}]}":           "cannot return what it reads",
		take + ", min: allocated}\nb: {give: stock.allocated, KEY, touch: active} # invalid": "it tests allocated, which b changes",

		take + ", version: tiny}\nb: {give: stock.quantity, KEY, version: tiny}": "",
		take + ", version: tiny, if: {tiny: {param: seen}}}":                     "it tests tiny, which a changes",
		use + "{use: stock.allocated, KEY, max: quantity}":                       "",
		use + "{give: stock.quantity, KEY}":                                      "",
		use + "{free: stock.allocated, KEY}":                                     "",
		use + "{free: stock.quantity, KEY}":                                      "quantity limits it, which b changes",
		free + "{use: stock.allocated, KEY, max: quantity}":                      "",
		free + "{free: stock.allocated, KEY, amount: 1}":                         "",
		quota + "}\nb: {use: stock.allocated, KEY, max: quota, nulls: zero}":     "with another maximum",
		quota + "}\nb: {give: stock.quota, KEY, nulls: zero}":                    "quota limits it, which b changes",
		quota + ", nulls: zero}\nb: {give: stock.quota, KEY, nulls: zero}":       "",
		free + "{take: stock.allocated, KEY}":                                    "b takes from allocated",
		free + "{take: stock.quantity, KEY, min: allocated}":                     "allocated is a limit of b",
		free + "{use: stock.quantity, KEY, max: allocated}":                      "allocated is a limit of b",
		use + "{use: stock.allocated, KEY, max: 9}":                              "b uses allocated with another maximum",
		use + "{give: stock.allocated, KEY}":                                     "b also changes allocated",
		use + "{take: stock.quantity, KEY}":                                      "quantity limits it, which b changes",
		use + "{use: stock.quantity, KEY, max: 9}":                               "quantity limits it, which b changes",
	} {
		got, err := compile(text)
		if err != nil || !strings.Contains(got, why) || strings.Contains(got, "mode: commute") != (why == "") {
			t.Errorf("%s: want it exclusive because %q, but got %v\n%s", text, why, err, got)
		}
	}
	if got, _ := compile(take+", min: allocated}", "stock/{s}/{i}"); !strings.Contains(got, "a hand-written operation") {
		t.Errorf("beside a hand-written operation that commutes, got\n%s", got)
	}
	if got, _ := compile("b: {give: stock.quantity, by: [item, site]}\n" + take + "}"); !strings.Contains(got, "stock/{item}/{site}") {
		t.Errorf("the key does not have the order of the table's first change:\n%s", got)
	}
}

func TestErrorsNameLineCauseAndRemedy(t *testing.T) {
	for text, want := range map[string]string{
		"a:\n  by: id\n  tame: stock.quantity":                     `line 3: operation a: "tame" is not a verb (did you mean "take"?)`,
		"a: {take: stock.quantity, KEY, by: id}":                   `"by" is already declared in line`,
		"a: {by: id}":                                              "the change has no verb: write take,",
		"a: {take: quantity, KEY}":                                 "write table.column or schema.table.column",
		"a: {take: 'stock.\"quantity', KEY}":                       "write table.column",
		"a: {take: [stock.quantity], KEY}":                         "write table.column",
		"a: {take: stock.quantity}":                                "take needs the unique key",
		"a: {insert: stock}":                                       "insert needs the columns",
		"a: {take: stock.quantity, give: stock.tiny, KEY}":         "take and give are two changes: list them under changes",
		"a: {take: stock.quantity, KEY,\n cancel: []}":             "line 2: operation a: cancel cannot be combined with take",
		"a: {give: stock.quantity, KEY, min: 1}":                   `give has no key "min"`,
		"a: {take: stock.quantity, KEY, tuoch: seen}":              `(did you mean "touch"?)`,
		"a: {take: stock.quantity, KEY, amount: -1}":               "neither a positive number nor a parameter's name",
		"a: {take: stock.quantity, KEY, amount: 1, max_amount: 2}": "max_amount has no effect",
		"a: {take: stock.quantity, KEY, min: other.quantity}":      "name a column of the same row",
		"a: {take: stock.quantity, KEY, min: }":                    "is not a column's name",
		"a: {take: stock.quantity, KEY, if: }":                     "is not a column's name",
		"a: {take: stock.quantity, KEY, amount: site}":             "two of its values would come from the parameter site",
		"a: {take: stock.quantity, by: [site, item, site]}":        "lists the column site twice",
		"a: {claim: stock.op, KEY}":                                `"op" cannot be a parameter`,
		"a: {claim: stock.op, KEY, to: \"a\\0b\"}":                 "a single value on one line",
		"a: {claim: stock.active, KEY, from: true, to: true}":      "from and to are the same",
		"a: {claim: stock.active, KEY, from: true, to: maybe}":     `"maybe" is not a value of active`,
		"a: {changes: []}":                                         "a list of 1 to 16 changes",
		"a: {changes: [{take: stock.quantity}], KEY}":              `"by" cannot be beside changes`,
		"a: {take: stok.quantity, KEY}":                            ErrUnread.Error(),

		"a: {take: stock.quantity, KEY, if: {seen: {after: today}}}":      "{after: now} or {before: now}",
		"a: {take: stock.quantity, KEY, if: {seen: {not: {after: now}}}}": "write the other one",
		"a: {take: stock.quantity, KEY, if: {op: []}}":                    "1 to 64 values",
		"a: {take: stock.quota, KEY, nulls: 0}":                           "write nulls: zero",
		"a: {use: stock.allocated, KEY, max: {param: x}}":                 "max: a limit cannot be a parameter",
		"a: {take: stock.quantity, KEY, version: {param: x}}":             "must be a column's name, not a list or a mapping",
		"a: {append: stock, set: {tiny: {minus: amount}}}":                "{param: name} or {negated: name}",

		"a: {changes: [{take: stock.quantity, KEY}, {claim: stock.op, KEY, to: {param: amount}}]}": "no value of the parameter amount fits",
	} {
		if _, err := compile(text); err == nil || !strings.Contains(err.Error(), want) || !strings.HasPrefix(err.Error(), "line ") {
			t.Errorf("%s: got %v, want %q", text, err, want)
		}
	}
}

func FuzzCompile(f *testing.F) {
	f.Add("a: {take: stock.quantity, KEY, min: allocated, if: [active, {op: x}], touch: seen}", "(quantity >= (0)::numeric)")
	f.Add("a: {changes: [{claim: stock.op, KEY, to: x}, {insert: stock, values: [site, {i: item}]}]}", "`quantity` > -(1) or 'x")
	f.Fuzz(func(t *testing.T, text, check string) {
		if derived, _ := compile(text); yaml.Unmarshal([]byte(derived), new(yaml.Node)) != nil {
			t.Errorf("the result is not YAML:\n%s", derived)
		}
		MySQL.tokenize(check).bounds("quantity", upward)
		MySQL.tokenize(check).bounds("quantity", towardZero)
	})
}
