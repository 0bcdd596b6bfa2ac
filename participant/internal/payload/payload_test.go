package payload

import (
	jsonv1 "encoding/json"
	"encoding/json/jsontext"
	"encoding/json/v2"
	"errors"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"
	"uuid"
)

type (
	Base  struct{ ID int }
	Left  struct{ Side int }
	Right struct{ Side int }
	Extra struct{ Note string }

	order struct {
		Base
		*Extra
		Left
		Right
		Lines  []line          `json:"lines"`
		Prices map[string]line `json:"prices,omitempty"`
		Parent *order          `json:"parent"`
		Cents  int64           `json:"cents,string,omitzero"`
		Strict int             `json:"strict,omitzero,case:strict"`
		Pair   [2]int          `json:"pair,omitzero"`
		Secret string          `json:"-"`
	}
	line struct {
		SKU string `json:"sku"`
	}

	open struct {
		At    time.Time
		Raw   jsonv1.RawMessage
		Any   any
		Bytes []byte
		Maybe maybe
		Rest  map[string]int `json:",embed"`
	}
	generic[T any] struct{ Value T }
)

// maybe is an optional value.
type maybe struct{ text []byte }

func (m maybe) MarshalJSON() ([]byte, error) { return []byte("null"), nil }

func (m *maybe) UnmarshalJSON(text []byte) error {
	m.text = slices.Clone(text)
	return nil
}

// strict rejects unknown fields by itself.
type strict struct{ N int }

func (s *strict) UnmarshalJSON(text []byte) error {
	type plain strict
	return json.Unmarshal(text, (*plain)(s), json.RejectUnknownMembers(true))
}

var decodeCases = []struct {
	name    string
	as      *Type
	text    string
	unknown string // paths
	err     string
}{
	{name: "only required fields", as: Of[order](), text: `{"id":0,"lines":null}`},
	{name: "all fields", as: Of[order](), text: ` { "ID" : 1, "note":"}\"", "l\u0069nes":[ {"SKU":"a"} ], "cents":"5","strict":1,"pair":[1,2],
		"prices":{"x":{"sku":""}},"parent":{"id":2,"lines":[],"parent":null}} `},
	{name: "unknown nulls", as: Of[order](), text: `{"id":1,"lines":[{"sku":"a","x":null}],"y":null,"cents":null}`},
	{
		name: "unknown fields", as: Of[order](), unknown: "op lines[].x prices.*.tax parent.é side secret STRICT",
		text: `{"op":"a","id":1,"lines":[{"sku":"a","x":[{}]},{"sku":"b","x":1}],"prices":{"k":{"sku":"a","tax":1}},
		"parent":{"id":1,"lines":[],"\u00e9":false},"side":1,"secret":"s","STRICT":1}`,
	},
	{name: "missing field", as: Of[order](), text: `{"lines":[]}`, err: "requires 'ID'"},
	{name: "missing list", as: Of[order](), text: `{"id":1}`, err: "requires 'lines'"},
	{name: "null for a number", as: Of[order](), text: `{"id":null,"lines":[]}`, err: "requires 'ID'"},
	{name: "missing nested field", as: Of[order](), text: `{"id":1,"lines":[{"sku":"a"},{}]}`, err: "requires 'lines[].sku'"},
	{name: "null element", as: Of[order](), text: `{"id":1,"lines":[null]}`, err: "cannot decode null in 'lines[]'"},
	{name: "wrong type", as: Of[order](), text: `{"prices":{"hunter2":{"sku":4711}}}`, err: "cannot decode 'prices.*.sku' as string"},
	{name: "surplus element", as: Of[order](), text: `{"id":1,"lines":[],"pair":[1,2,3]}`, err: "cannot decode 'pair' as [2]int"},
	{name: "null payload", as: Of[*line](), text: `null`, err: "requires 'sku'"},
	{name: "no payload needed", as: Of[struct{}](), text: `null`},
	{name: "null for a scalar payload", as: Of[int](), text: `null`, err: "cannot decode null as int"},
	{name: "list payload", as: Of[[]generic[line]](), text: `[{"value":{"sku":"a","x":1}}]`, unknown: "[].value.x"},
	{name: "open parts", as: Of[open](), text: `{"at":"2026-01-02T03:04:05Z","raw":{"a":1},"any":{"b":1},"bytes":"AA==","maybe":{"c":1},"d":1}`},
	{name: "null values", as: Of[open](), text: `{"at":"2026-01-02T03:04:05Z","raw":null,"any":null,"bytes":null,"maybe":null}`},
	{name: "null for a time", as: Of[generic[time.Time]](), text: `{"value":null}`, err: "requires 'Value'"},
	{name: "unmarshaler's error", as: Of[generic[netip.Addr]](), text: `{"value":"hunter2"}`, err: "cannot decode 'value' as netip.Addr"},
	{name: "op", as: OfOperation[generic[line]](), text: `{"op":"a","Op":1,"value":{"sku":"a","op":"b"}}`, unknown: "Op value.op"},
	{name: "op is named", as: OfOperation[struct{ Op string }](), text: `{"op":"a"}`},
	{name: "op in a map", as: OfOperation[map[string]int](), text: `{"a":1,"op":"a","b\"":2}`},
	{name: "op for a strict unmarshaler", as: OfOperation[strict](), text: `{"N":1,"op":"a"}`},
}

func TestDecode(t *testing.T) {
	for _, c := range decodeCases {
		t.Run(c.name, func(t *testing.T) {
			_, unknown, err := c.as.Decode([]byte(c.text))
			if err = errors.Join(c.as.Err(), err); (err == nil) != (c.err == "") || err != nil && !strings.HasPrefix(err.Error(), c.err) {
				t.Errorf("the error is %v, want %q", err, c.err)
			}
			if err != nil && (strings.Contains(err.Error(), "hunter2") || strings.Contains(err.Error(), "4711")) {
				t.Errorf("the error quotes data: %v", err)
			}
			if got := strings.Join(unknown, " "); got != c.unknown {
				t.Errorf("the unknown fields are %q, want %q", got, c.unknown)
			}
		})
	}
}

func TestParamFollowsFromTheFieldsType(t *testing.T) {
	compiled := Of[struct {
		Count  uint8
		Name   *string `json:"n"`
		Rate   float32
		Flag   bool
		Exact  jsonv1.Number
		IDs    []uuid.UUID
		Addr   netip.Addr
		Nested line
		Data   []byte
	}]()
	for name, want := range map[string]string{
		"count": "integer", "n": "string", "rate": "number", "flag": "boolean", "exact": "number", "ids": "uuid[]",
		"addr": "", "nested": "", "data": "", "name": "",
	} {
		if got := compiled.Param(name); got != want {
			t.Errorf("%s has the type %q, want %q", name, got, want)
		}
	}
}

// The walk must agree with the standard decoder about which members have no field, and about an operation's name.
func FuzzWalk(f *testing.F) {
	for _, c := range decodeCases {
		f.Add([]byte(c.text))
	}
	f.Add([]byte(`{"a\`))
	compiled := Of[order]()
	f.Fuzz(func(t *testing.T, text []byte) {
		unknown, without := compiled.Unknown(text), withoutMember(text, opField)
		name, _ := Op(text)
		var all map[string]jsonv1.RawMessage
		if jsonv1.Unmarshal(text, &all) != nil {
			return
		}
		var want string
		if _ = jsonv1.Unmarshal(all[opField], &want); name != want {
			t.Errorf("the operation is %q, want %q", name, want)
		}
		if _, named := Op(without); named || !jsontext.Value(without).IsValid(options) {
			t.Errorf("without op, it is %s", without)
		}
		err := json.Unmarshal(text, new(order), options, json.RejectUnknownMembers(true))
		if err == nil && len(unknown) > 0 || errors.Is(err, json.ErrUnknownName) && len(unknown) == 0 && !strings.Contains(string(text), "null") {
			t.Errorf("the unknown fields are %q, but the decoder says: %v", unknown, err)
		}
	})
}
