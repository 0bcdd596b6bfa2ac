package remote

import (
	"slices"
	"strings"
	"testing"

	"github.com/assent-tx/assent/internal/node/rm"
)

func TestOnlyAListOfFieldsMakesADecline(t *testing.T) {
	for body, want := range map[string][]string{
		`{"unknown_fields":["a","lines[].%C3%A4"]}`: {"a", "lines[].%C3%A4"},
		`{"unknown_fields":["a\r\nHost: b","c"]}`:   {"c"},
		`{"unknown_fields":[]}`:                     {},
		`{"unknown_fields":2}`:                      nil,
		`{"error":"a call for other data"}`:         nil,
		`<html>`:                                    nil,
	} {
		if got, declined := readDecline([]byte(body)); declined != (want != nil) || !slices.Equal(got, want) {
			t.Errorf("%s: the fields are %q, and declined is %v", body, got, declined)
		}
	}
}

func TestIncompleteListOfDroppedFieldsLeavesAnActionUnchecked(t *testing.T) {
	for dropped, want := range map[string]bool{
		"":      true,
		"a, b":  true,
		"a,b c": false,
		strings.Repeat("a,", maxDroppedBytes/2-1) + "aa":  true,
		strings.Repeat("a,", maxDroppedBytes/2-1) + "aaa": false,
	} {
		var r rm.Result
		if readFieldHeaders(&response{checked: true, dropped: dropped}, &r); r.Checked != want {
			t.Errorf("%.20q, with %d bytes: Checked is %v", dropped, len(dropped), r.Checked)
		}
	}
}
