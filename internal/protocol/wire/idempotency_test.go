package wire

import "testing"

func TestCanonicalPayloadIsStableAndKeepsNumbers(t *testing.T) {
	const numbers = `[9007199254740993,0.10000000000000000001,1e400,1.50,1E2]`
	for given, want := range map[string]string{
		` { "b": [2, 1, {"d": 1, "c": null}], "aa": "x  y" }`: `{"aa":"x  y","b":[2,1,{"c":null,"d":1}]}`,
		`{"\u0062":"\u003c\u00e9\/\u000a","a":1}`:             `{"a":1,"b":"<é/\n"}`,
		numbers:    numbers,
		`not JSON`: `not JSON`,
	} {
		payload := []byte(given)
		if got := CanonicalPayload(payload); string(got) != want || string(payload) != given {
			t.Errorf("%s: got %s, want %s; the input is now %s", given, got, want, payload)
		}
	}
}
