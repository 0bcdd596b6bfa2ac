package remote

import (
	"encoding/json"
	"net/http"
	"reflect"
	"strings"
	"testing"
)

func TestStoredResultsHoldNoSecret(t *testing.T) {
	credential := http.Header{"Authorization": {"Bearer sk/live_12345"}, "X-Auth-User": {"10002345"}}
	for _, result := range []string{
		`{"id":"b-17","account":10002345}`,
		`{"seen":"Bearer sk\/live_12345","n":[-100023456.5,true,"a\"b"]}`,
		`{"10002345":"x\u00310002345\n\u0000"}`,
	} {
		stored := withReferences([]byte(result), credential)
		if text := string(stored); !hasReferences(stored) || strings.Contains(text, "live_12345") || strings.Contains(text, "0002345") {
			t.Errorf("%s is stored as %q", result, stored)
		}
		var want, got any
		if err := json.Unmarshal([]byte(result), &want); err != nil {
			t.Fatal(err)
		}
		if err := json.Unmarshal(resolveReferences(stored, credential), &got); err != nil || !reflect.DeepEqual(got, want) {
			t.Errorf("the undo of %s gets %v: %v", result, got, err)
		}
	}
}

func TestUndoKeepsItsResultAfterARotation(t *testing.T) {
	stored := withReferences([]byte(`{"id":"b-17","account":10002345,"key":"old-key-1"}`), http.Header{"X-Api-Key": {"old-key-1"}, "X-Auth-User": {"10002345"}})
	if got := string(resolveReferences(stored, http.Header{"X-Api-Key": {"new-key-2"}})); got != `{"id":"b-17","account":0,"key":"new-key-2"}` {
		t.Errorf("the undo gets %s", got)
	}
}
