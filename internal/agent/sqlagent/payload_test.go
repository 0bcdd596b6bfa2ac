package sqlagent

import (
	"bytes"
	"encoding/json"
	"errors"
	"io"
	"strings"
	"testing"

	"github.com/assent-tx/assent/internal/protocol/refusal"
)

func FuzzDecode(f *testing.F) {
	f.Add([]byte(`{"statements":[{"sql":"UPDATE a SET b = $1","args":[5],"expect":{"rows":1}}]}`))
	f.Add([]byte(`{"statements":[{"sql":"/* x */ -- y\nSELECT 1","args":[null,"a",1.5,true,{"a":[]}],"expect":{"rows":0}}]}`))
	f.Add([]byte(`{"statements":[{"sql":"a","args":[`))
	f.Add([]byte(` { "statements" : [ {"expect":{"rows":-1},"args":["\u0000é\ud800",-0,1e9,false, null],"sql":"\"x\" \n"} , {} ] } `))
	f.Add([]byte(`{"statements":[],"statements":[{"args":[],"args":[1],"sql":"","expect":{}}]}`))
	f.Fuzz(func(t *testing.T, payload []byte) {
		var scanned, decoded Operation
		if scan(payload, &scanned) {
			dec := json.NewDecoder(bytes.NewReader(payload))
			dec.DisallowUnknownFields()
			err := dec.Decode(&decoded)
			if _, end := dec.Token(); err != nil || !errors.Is(end, io.EOF) {
				t.Fatalf("%q was scanned: %v, %v", payload, err, end)
			}
			if got, want := mustJSON(t, scanned), mustJSON(t, decoded); got != want {
				t.Fatalf("%q: scanned %s, decoded %s", payload, got, want)
			}
		}
		o, err := Decode(payload)
		if err != nil {
			return
		}
		for _, s := range o.Statements {
			for _, raw := range s.Args {
				var want string
				if raw[0] != '"' || json.Unmarshal(raw, &want) != nil {
					continue
				}
				if got, err := Unquote(raw); err != nil || got == nil || string(got) != want {
					t.Errorf("%s became %q, %v", raw, got, err)
				}
			}
		}
	})
}

func TestPayloadForAnotherAgentIsRejectedWithAHint(t *testing.T) {
	for payload, want := range map[string]string{
		`{"commands":[{"op":"get","key":"a"}]}`:  "for a Redis agent",
		`{"messages":[{"topic":"a","value":1}]}`: "publish action",
	} {
		if _, err := Decode([]byte(payload)); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %v, want %q", payload, err, want)
		}
	}
}

// mustJSON encodes v. Empty and nil lists get the same encoding.
func mustJSON(t *testing.T, v Operation) string {
	t.Helper()
	for i := range v.Statements {
		if len(v.Statements[i].Args) == 0 {
			v.Statements[i].Args = nil
		}
	}
	if len(v.Statements) == 0 {
		v.Statements = nil
	}
	text, err := json.Marshal(v)
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

func TestUnmetExpectationRefusesWithItsCode(t *testing.T) {
	vote := func(expect string) error {
		op, err := Decode([]byte(`{"statements":[{"sql":"SELECT","expect":` + expect + `}]}`))
		if err != nil {
			return err
		}
		_, err = op.Run(0, func(int, *StatementResult) error { return nil })
		return VoteFor(err)
	}
	for _, c := range []struct{ expect, code, text string }{
		{`{"rows":1,"code":"gone","message":"it is gone"}`, "gone", "it is gone"},
		{`{"rows":1,"code":"gone"}`, "gone", "expected 1 rows, got 0"},
		{`{"rows":1}`, "", "expected 1 rows, got 0"},
		{`{"rows":1,"code":"it is gone"}`, "", "must be 1 to 64 ASCII letters"},
	} {
		if err := vote(c.expect); err == nil || refusal.CodeOf(err) != c.code || !strings.Contains(err.Error(), c.text) {
			t.Errorf("%s: %v with the code %q, want %q with %q", c.expect, err, refusal.CodeOf(err), c.text, c.code)
		}
	}
}
