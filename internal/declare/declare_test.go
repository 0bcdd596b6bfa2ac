package declare

import (
	"encoding/json"
	"fmt"
	"runtime"
	"slices"
	"strings"
	"testing"
	"unicode"

	"golang.org/x/text/collate"
	"golang.org/x/text/language"

	"github.com/assent-tx/assent/internal/protocol/reason"
	"github.com/assent-tx/assent/internal/protocol/wire"
)

// declared parses "name type, ... | template ...".
func declared(text string) wire.Declaration {
	params, templates, _ := strings.Cut(text, "|")
	d := wire.Declaration{Params: map[string]string{}}
	for p := range strings.SplitSeq(params, ",") {
		if words := strings.Fields(p); len(words) == 2 {
			d.Params[words[0]] = words[1]
		}
	}
	for _, key := range strings.Fields(templates) {
		d.Locks = append(d.Locks, wire.DeclaredLock{Key: key})
	}
	return d
}

// set compiles pairs of an operation's name and its declaration.
func set(t testing.TB, pairs ...string) *Set {
	t.Helper()
	d := wire.Declarations{Operations: map[string]wire.Declaration{}}
	for pair := range slices.Chunk(pairs, 2) {
		d.Operations[pair[0]] = declared(pair[1])
	}
	s, err := Compile(d)
	if err != nil {
		t.Fatal(err)
	}
	return s
}

// derive returns the sorted keys of a payload, or the reason why it is rejected.
func derive(r *Rules, action, payload string) string {
	d, err := r.Derive(action, []byte(payload))
	if err != nil {
		return string(err.Code)
	}
	var keys []string
	for _, l := range d.Locks {
		keys = append(keys, l.Key)
	}
	slices.Sort(keys)
	if keys = slices.Compact(keys); !d.Declared {
		keys = append(keys, "(undeclared)")
	}
	return strings.Join(keys, " ")
}

func TestLocksAreDerivedFromPayloads(t *testing.T) {
	r := &Rules{Current: []*Set{set(t,
		"debit", "account integer, amount number | account/{account}",
		"close", "ids integer[], branch string | branch/{branch}/account-{ids}",
		"audit", "|",
	)}}
	long := `{"op":"close","branch":"b","ids":[` + strings.Repeat("1,", maxKeysOfList) + `2]}`
	for payload, want := range map[string]string{
		`{"op":"debit","account":1,"amount":30}`:                  "account/1",
		`{ "op" : "debit" , "account" : "01", "amount" : "2.5" }`: "account/01 account/1",
		`{"op":"d\u0065bit","acc\u006funt":1.0,"amount":3,"x":0}`: "account/1 account/1.0",
		`{"op":"close","ids":[1,2],"branch":"b"}`:                 "branch/b/account-1 branch/b/account-2",
		`{"op":"close","ids":[],"branch":"b"}`:                    "",
		long:                                                      "branch/b",
		`{"op":"audit"}`:                                          "/",
		`{"statements":[]}`:                                       "(undeclared)",
		`[1]`:                                                     "(undeclared)",
		`{"op":"credit"}`:                                         "UNKNOWN_OPERATION",
		`{"op":7}`:                                                "UNKNOWN_OPERATION",
		`{"op":"debit","amount":1}`:                               "INVALID_PARAMETER",
		`{"op":"debit","Account":1,"amount":1}`:                   "INVALID_PARAMETER",
		`{"op":"debit","account":null,"amount":1}`:                "INVALID_PARAMETER",
		`{"op":"debit","account":1.5,"amount":1}`:                 "INVALID_PARAMETER",
		`{"op":"debit","account":"1 OR 1","amount":1}`:            "INVALID_PARAMETER",
		`{"op":"debit","account":[1],"amount":1}`:                 "INVALID_PARAMETER",
		`{"op":"debit","account":1,"amount":"NaN"}`:               "INVALID_PARAMETER",
		`{"op":"debit","account":1,"amount":1,"ACCOUNT":2}`:       "INVALID_PARAMETER",
		`{"op":"debit","account":1,"amount":1,"account":2}`:       "INVALID_PARAMETER",
		`{"op":"debit","account":1,"amount":1,"OP":"audit"}`:      "INVALID_PARAMETER",
		`{"op":"close","ids":[1],"branch":"b","idſ":[2]}`:         "INVALID_PARAMETER",
		`{"op":"close","ids":[1,null],"branch":"b"}`:              "INVALID_PARAMETER",
		`{"op":"close","ids":null,"branch":"b"}`:                  "INVALID_PARAMETER",
		`{"op":"close","ids":[1],"branch":1}`:                     "INVALID_PARAMETER",
	} {
		if got := derive(r, "", payload); got != want {
			t.Errorf("%.80s: %q, want %q", payload, got, want)
		}
	}
	if _, err := r.Derive("", []byte(`{"op":"credit"}`)); !strings.Contains(err.Hint, "audit, close, debit") {
		t.Errorf("hint %q", err.Hint)
	}
	if _, err := r.Derive("", []byte(`{"op":"debit"}`)); !strings.Contains(err.Hint, "account (integer), amount (number)") || !strings.Contains(err.Message, `"account" is missing`) {
		t.Errorf("%v, hint %q", err, err.Hint)
	}
}

func keysOf(t testing.TB, kind, value string) []string {
	t.Helper()
	d, err := (&Rules{Current: []*Set{set(t, "x", "v "+kind+" | k/{v}/end")}}).Derive("", []byte(`{"op":"x","v":`+value+`}`))
	if err != nil {
		t.Fatalf("%s %s: %v", kind, value, err)
	}
	var keys []string
	for _, l := range d.Locks {
		if segments := strings.Split(l.Key, "/"); len(segments) != 3 || segments[1] == "" || segments[1] == ".." || len(segments[1]) > 3*256 {
			t.Errorf("%s %s gives the key %q", kind, value, l.Key)
		}
		keys = append(keys, l.Key)
	}
	return keys
}

func conflict(a, b []string) bool {
	return slices.ContainsFunc(a, func(key string) bool { return slices.Contains(b, key) })
}

// Values in one group must conflict, and values in different groups need not.
func TestEqualValuesShareAKey(t *testing.T) {
	for kind, groups := range map[string][][]string{
		"integer": {{`1`, `"01"`, `1.0`, `" +1 "`, `10e-1`}, {`0`, `-0`, `"0.0"`}, {`100`, `1e2`}, {`-1`}, {`9007199254740992`}, {`9007199254740993`}, {`1e999`, `10e998`}},
		"number":  {{`0.1`, `"0.10"`, `".1"`, `1e-1`, `0.10000000000000001`, `0.100000001`}, {`2`, `2.0`}, {`0`, `-0.0`, `1e-400`}},
		"uuid":    {{`"0199c82c-c000-7abc-8def-0123456789ab"`, `"0199C82CC0007ABC8DEF0123456789AB"`, `"{0199c82c-c000-7abc-8def-0123456789ab}"`}},
		"boolean": {{`true`}, {`false`}},
		"json":    {{`{"a":1,"b":[2.0]}`, `{"b":[2],"a":1.0}`}, {`{"a":2}`}},
		"string": {
			{`"Jose"`, `"JOSÉ"`, `"jose\u0301"`, `"jose  "`, `"ｊｏｓｅ"`, `"jo\u00adse"`},
			{`"straße"`, `"STRASSE"`},
			{`"maß"`, `"mas"`},
			{`"Øre"`, `"ore"`},
			{`"İstanbul"`, `"istanbul"`, `"ıstanbul"`},
			{`"😀"`, `"🍣"`},
			{`"Müller"`, `"myller"`},
			{`"שלום"`, `"שלומ"`},
			{`"❶"`, `"1"`},
			{`"カナ"`, `"かな"`},
			{`"٣"`, `"3"`},
			{`"北京"`},
			{`"上海"`},
			{`""`, `" "`},
			{`"."`},
			{`".."`},
			{`"a/b"`, `"A/B"`},
			{`"/"`},
			{`"x\u0000"`, `"x"`},
			{`"` + strings.Repeat("y", 5000) + `"`, `"` + strings.Repeat("Y", 5000) + ` "`},
		},
	} {
		for i, group := range groups {
			for _, a := range group {
				for j, other := range groups {
					for _, b := range other {
						if got := conflict(keysOf(t, kind, a), keysOf(t, kind, b)); got != (i == j) {
							t.Errorf("%s %.40s and %.40s: conflict %t", kind, a, b, got)
						}
					}
				}
			}
		}
	}
}

// An independent implementation of the Unicode Collation Algorithm must not find equal letters that fold apart.
func TestFoldAgreesWithCollation(t *testing.T) {
	c, first := collate.New(language.Und, collate.Loose), map[string]string{}
	add := func(text string) {
		key := string(c.KeyFromString(&collate.Buffer{}, text))
		if other, known := first[key]; !known {
			first[key] = text
		} else if fold(other, uca) != fold(text, uca) {
			t.Errorf("%q (%U) collates as %q, but folds to %q", text, []rune(text), other, fold(text, uca))
		}
	}
	for a := 'a'; a <= 'z'; a++ {
		add(string(a))
		for b := 'a'; b <= 'z'; b++ {
			add(string(a) + string(b))
		}
	}
	for _, block := range [][2]rune{{'0', 0x24F}, {0x370, 0x4FF}, {0x1E00, 0x1FFF}, {0x3041, 0x30FA}, {0xFF10, 0xFF5A}} {
		for r := block[0]; r <= block[1]; r++ {
			if unicode.In(r, unicode.Lu, unicode.Ll, unicode.Lo, unicode.Nd) {
				add(string(r))
			}
		}
	}
}

func TestDerivedLocksCoverEveryDeclaredVersion(t *testing.T) {
	v1 := set(t, "debit", "id integer | account/{id}")
	added := set(t, "debit", "id integer | account/{id}", "credit", "id integer | account/{id}")
	renamedKey := set(t, "debit", "id integer | acct/{id}", "credit", "id integer | acct/{id}")
	retyped := set(t, "debit", "id string | account/{id}")
	none := set(t)
	debit, credit := `{"op":"debit","id":1}`, `{"op":"credit","id":1}`
	for i, c := range []struct {
		current, retired []*Set
		payload, want    string
	}{
		{[]*Set{v1, added}, nil, credit, "account/1"},
		{[]*Set{added}, []*Set{v1}, credit, "account/1"},
		{[]*Set{renamedKey}, []*Set{v1}, debit, "account/1 acct/1"},
		{[]*Set{renamedKey}, []*Set{v1}, credit, "/ acct/1"},
		{[]*Set{v1}, []*Set{added}, credit, "UNKNOWN_OPERATION"},
		{[]*Set{v1, retyped}, nil, debit, "/ account/1"},
		{[]*Set{retyped}, []*Set{v1}, debit, "INVALID_PARAMETER"},
		{[]*Set{none, v1}, nil, debit, "account/1"},
		{[]*Set{none, v1}, nil, credit, "(undeclared)"},
		{[]*Set{none}, []*Set{v1}, debit, "account/1 (undeclared)"},
	} {
		if got := derive(&Rules{c.current, c.retired}, "", c.payload); got != c.want {
			t.Errorf("case %d: %q, want %q", i, got, c.want)
		}
	}
	r := &Rules{Current: []*Set{none, v1, added, retyped}}
	var accepts []bool
	for _, payload := range []string{debit, credit, `{"sql":1}`} {
		for _, s := range r.Current {
			accepts = append(accepts, r.Accepts(s, "", []byte(payload)))
		}
	}
	if got := fmt.Sprint(accepts); got != "[false true true false false false true false true true true true]" {
		t.Errorf("accepted: %s", got)
	}
}

func TestActionLocksAreDerivedByActionName(t *testing.T) {
	s, err := Compile(wire.Declarations{Actions: map[string]wire.Declaration{"book": declared("room integer | room/{room}"), "pay": declared("cents integer |")}})
	if err != nil {
		t.Fatal(err)
	}
	r := &Rules{Current: []*Set{s}}
	for _, c := range [][3]string{
		{"book", `{"room":12,"op":"x"}`, "room/12"},
		{"book", `12`, "INVALID_PARAMETER"},
		{"pay", `{"cents":1}`, ""},
		{"mail", `{}`, "(undeclared)"},
		{"", `{"op":"x"}`, "(undeclared)"},
	} {
		if got := derive(r, c[0], c[1]); got != c[2] {
			t.Errorf("%q: %q", c, got)
		}
	}
}

func TestInvalidDeclarationsAreRejectedWithAHint(t *testing.T) {
	for _, text := range []string{
		"id int |", "op string |", "id string, ID string |", "a.b string |", "id string | k/{other}", "id string | k/{id", "id string | k/id}",
		"id string | k//{id}", "id string | /k/{id}", "id string | k/{}", "id string | k/:id", "id string | k/${id}", "id string | k/{{id}}",
		"a string[], b string[] | {a}/{b}", "a string | {a}/{a}/{a}/{a}/{a}",
	} {
		err := Check(wire.Declarations{Operations: map[string]wire.Declaration{"x": declared(text)}})
		if e, ok := err.(*reason.Error); !ok || e.Code != reason.InvalidService || e.Hint == "" || !strings.Contains(e.Message, "operations.x.") { //nolint:errorlint // it is never wrapped
			t.Errorf("%s: %v", text, err)
		}
	}
}

func TestCanonicalNormalizesParameterValues(t *testing.T) {
	for _, c := range [][3]string{
		{"integer", `"007"`, `7`},
		{"integer[]", `[1e3,"-2.0"]`, `[1000,-2]`},
		{"number", `"-.50"`, `-0.5`},
		{"number", `12.25e-4`, `0.001225`},
		{"uuid", `"0199C82CC0007ABC8DEF0123456789AB"`, `"0199c82c-c000-7abc-8def-0123456789ab"`},
		{"string", `"É "`, `"É "`},
		{"string[]", `[]`, `[]`},
		{"boolean", `"true"`, ``},
		{"json", `null`, ``},
	} {
		kind, _ := ParseType(c[0])
		if got, err := kind.Canonical([]byte(c[1])); string(got) != c[2] || (err != nil) != (c[2] == "") {
			t.Errorf("%q: %s, %v", c, got, err)
		}
	}
}

func FuzzStringStaysInItsSegment(f *testing.F) {
	for _, text := range []string{"a", "../x", "℀", "\u0338", "ß\U0001F600 "} {
		f.Add(text)
	}
	f.Fuzz(func(t *testing.T, text string) {
		quote := func(s string) string {
			value, err := json.Marshal(s)
			if err != nil {
				t.Fatal(err)
			}
			return string(value)
		}
		if !conflict(keysOf(t, "string", quote(text)), keysOf(t, "string", quote(text+"  "))) {
			t.Errorf("%q does not conflict with its padded form", text)
		}
	})
}

func BenchmarkDerive(b *testing.B) {
	r := &Rules{Current: []*Set{set(b, "debit", "account integer, amount number | account/{account}")}}
	for b.Loop() {
		if _, err := r.Derive("", []byte(`{"op":"debit","account":123456,"amount":30}`)); err != nil {
			b.Fatal(err)
		}
	}
}

// A small request must not derive locks that take far more memory than it has bytes.
func TestDerivedLocksAreBounded(t *testing.T) {
	r := &Rules{Current: []*Set{set(t,
		"tag", "owner string, tags string[] | tag/{owner}-{tags}",
		"move", "a string, b string, c string, items string[] | {a}/{b}/{c}/{items}",
	)}}
	list := `["Maß"` + strings.Repeat(`,"Maß"`, maxKeysOfList-1) + `]`
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	derive(r, "", `{"op":"tag","owner":"`+strings.Repeat("X", 50_000)+`","tags":`+list+`}`)
	runtime.ReadMemStats(&after)
	if bytes := after.TotalAlloc - before.TotalAlloc; bytes > 10<<20 {
		t.Errorf("a payload of 50 kB allocated %d bytes", bytes)
	}
	d, err := r.Derive("", []byte(`{"op":"move","a":"Maß","b":"Maß","c":"Maß","items":`+list+`}`))
	if err != nil || len(d.Locks) != 27 || strings.Count(d.Locks[0].Key, "/") != 2 {
		t.Errorf("%d locks instead of the 27 spellings of their parent: %v", len(d.Locks), err)
	}
}

// Go's decoder reads "Op" as "op", so the service may run the operation although its locks were not derived.
func TestOpInAnotherCaseLocksTheService(t *testing.T) {
	r := &Rules{Current: []*Set{set(t, "debit", "account integer | account/{account}")}}
	if got := derive(r, "", `{"Op":"debit","Account":1}`); got != "/ (undeclared)" {
		t.Errorf("locks %q", got)
	}
}
