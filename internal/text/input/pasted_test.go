package input

import (
	"net/url"
	"reflect"
	"strings"
	"testing"
)

func TestPastedTokenIsCleanedOrRejected(t *testing.T) {
	for _, text := range []string{
		"canary", " canary\r\n", `"canary"`, "canary\u200b", "Bearer canary", "bearer\u00a0 canary", `"Bearer canary"`,
		`Bearer "canary"`, "Authorization: Bearer canary", `'authorization:Bearer canary'`,
	} {
		if got, err := Token(text); got != "canary" || err != nil {
			t.Errorf("Token(%q) = %q, %v", text, got, err)
		}
	}
	for text, want := range map[string]string{`""`: "is empty", "sha256:canary": "is the hash", "canary canary": "contains spaces", "can\u200bary": "non-ASCII"} {
		if _, err := Token(text); err == nil || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "canary") {
			t.Errorf("Token(%q): %v, want %q", text, err, want)
		}
	}
}

func TestPastedTransactionIDIsNormalized(t *testing.T) {
	const id = "0195f3a2-7c1e-7b3d-9f4a-1c2d3e4f5a6b"
	for _, text := range []string{
		id, strings.ToUpper(id), `"` + id + `",`, id + "\u200b", id + "/1/do", "Idempotency-Key: " + id + "/1/undo", "{" + id + "}",
		"txn=" + id, "http://localhost:7070/console/transaction?id=" + id, strings.ReplaceAll(id, "-", ""),
	} {
		if got := TransactionID(text); got != id {
			t.Errorf("TransactionID(%q) = %q", text, got)
		}
	}
	for _, text := range []string{"", "Order-7", id[1:], id + "0", "a" + id, id + " " + id[:35] + "c"} {
		if got := TransactionID(text); got != text {
			t.Errorf("TransactionID(%q) = %q, want it unchanged", text, got)
		}
	}
}

func TestFormCleansAllButVerbatimFields(t *testing.T) {
	got := Form(url.Values{"service": {"“bank”\u200b", " shop"}, "note": {`"as is"`}}, "note")
	if want := (url.Values{"service": {"bank", "shop"}, "note": {`"as is"`}}); !reflect.DeepEqual(got, want) {
		t.Errorf("%q, want %q", got, want)
	}
}
