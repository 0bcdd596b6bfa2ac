package remote

import (
	"bytes"
	"encoding/json"
	"slices"
	"strings"
	"testing"
)

// FuzzAnswerScanner compares the raw reader with encoding/json.
func FuzzAnswerScanner(f *testing.F) {
	for _, s := range []string{
		`{}`, ` { "a" : 1 , "b":[ ] } `, `{"a":{"b":[1,{"c":"}"}]},"\u0076ote":"yes"}`, `{"a":"\\\"","b":-1.5e3}`,
		`{"results":[1, "a,]" ,{"x":[2]},null , true]}`, `[1]`, `"s"`, `1`, `{"":""}`, `{"a":1,"a":2}`, "{\"a\":\"\xff\"}",
	} {
		f.Add([]byte(s))
	}
	f.Fuzz(func(t *testing.T, body []byte) {
		if _, err := parseResponseBody(body); err == nil && !json.Valid(body) {
			t.Fatalf("invalid JSON %q was accepted: %v", body, err)
		}
		if !json.Valid(body) {
			return
		}
		if same := replaceScalars(body, func(raw []byte) []byte { return raw }); !bytes.Equal(same, body) {
			t.Fatalf("%q was copied as %q", body, same)
		}
		got := map[string]json.RawMessage{}
		err := eachMember(body, func(name, value []byte) error {
			got[string(bytes.ToValidUTF8(name, []byte("\uFFFD")))] = value
			return nil
		})
		isObject := bytes.TrimSpace(body)[0] == '{'
		if (err == nil) != isObject {
			t.Fatalf("%q: error = %v, want nil exactly for an object", body, err)
		}
		if !isObject {
			return
		}
		if !bytes.Contains(body, []byte{0xff}) && !bytes.Contains(body, []byte(`\u`)) {
			var want map[string]json.RawMessage
			if err := json.Unmarshal(body, &want); err != nil {
				t.Fatal(err)
			}
			for name, value := range want {
				if g, ok := got[name]; (!ok || !bytes.Equal(g, value)) && !strings.ContainsRune(name, 0xFFFD) {
					t.Fatalf("%q: %q is %q, want %q", body, name, g, value)
				}
			}
		}
		for _, value := range got {
			if !json.Valid(value) {
				t.Fatalf("%q: value %q", body, value)
			}
			if value[0] != '[' {
				continue
			}
			var want []json.RawMessage
			if err := json.Unmarshal(value, &want); err != nil {
				t.Fatal(err)
			}
			list, err := elements(value)
			if err != nil || !slices.EqualFunc(list, want, func(a []byte, b json.RawMessage) bool { return bytes.Equal(a, b) }) {
				t.Fatalf("%q: elements = %q, %v, want %q", value, list, err, want)
			}
		}
	})
}
