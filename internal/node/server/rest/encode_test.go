package rest

import (
	"encoding/json/jsontext"
	"strings"
	"testing"
	"time"
)

// The command line sends the payload that it was given, byte by byte.
func TestPayloadsAreEncodedVerbatim(t *testing.T) {
	const payload = `{"z":"\u003c<é\u00e9\/` + "\u2028" + `","a":1.0e3,"n":12345678901234567890123.10,"s":"  two  "}`
	sent, err := Encode(&SubmitBody{Operations: []OperationBody{{Service: "a", Payload: jsontext.Value(payload)}}})
	if err != nil || !strings.Contains(string(sent), payload) {
		t.Errorf("sent %s, %v", sent, err)
	}
}

func TestTimeHasMilliseconds(t *testing.T) {
	for _, ns := range []int{0, 999_999, 7e6, 120e6, 999_999_999} {
		at := time.Date(2026, 1, 1, 0, 30, 0, ns, time.FixedZone("", 3600))
		got, err := Encode(Time{at})
		if want := at.UTC().Format(`"2006-01-02T15:04:05.000Z07:00"`); err != nil || string(got) != want {
			t.Errorf("%s, %v; want %s", got, err, want)
		}
	}
}
