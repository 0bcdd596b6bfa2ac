//go:build deep

package bench

import (
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
)

// In each case, a client was told that one transaction with two branches has committed. A call is written as
// transaction/branch/phase.
func TestAuditAcceptsRepeatedCallsButNoRepeatedEffect(t *testing.T) {
	const (
		once = "a/1/prepare a/2/prepare a/1/commit a/2/commit "
		saga = "a/1/do a/2/do "
	)
	for name, c := range map[string]struct {
		calls    string
		repeated int
		want     string // in the error
	}{
		"once":                      {once, 0, ""},
		"repeated calls":            {"a/1/prepare " + once + "a/2/commit a/2/commit", 3, ""},
		"retry after an abort":      {"b/1/prepare b/1/rollback b/2/rollback b/2/rollback " + once, 1, ""},
		"repeated effect":           {once + "b/1/prepare b/2/prepare b/1/commit b/2/commit", 0, "4 branches are in effect"},
		"repeated effect under way": {once + "b/1/prepare", 0, "have not ended"},
		"lost branch":               {"a/1/prepare a/1/commit", 0, "1 branches are in effect"},
		"lost commit":               {"a/1/prepare a/2/prepare a/1/commit", 0, "have not ended"},
		"half rolled back":          {"a/1/prepare a/2/prepare a/1/commit a/2/rollback", 0, "1 branches are in effect"},
		"committed and rolled back": {once + "a/2/rollback", 0, "contradictory"},
		"commit without a prepare":  {"a/1/prepare a/1/commit a/2/commit", 0, "prepared 0 times"},
		"saga":                      {saga, 0, ""},
		"repeated action":           {"a/1/do " + saga, 1, ""},
		"repeated saga":             {saga + "b/1/do b/2/do", 0, "4 branches are in effect"},
		"actions out of order":      {"a/2/do a/1/do", 0, "too early 1"},
		"undone saga":               {saga + "a/2/undo a/1/undo", 0, "0 branches are in effect"},
		"commit of an action":       {saga + "a/2/commit", 0, "contradictory"},
	} {
		p := NewParticipants()
		for call := range strings.FieldsSeq(c.calls) {
			req := httptest.NewRequest(http.MethodPost, "/assent", strings.NewReader("{}"))
			req.Header.Set("Idempotency-Key", "01a20917-6642-7b1d-9424-f813609991d"+call)
			w := httptest.NewRecorder()
			if p.ServeHTTP(w, req); w.Code != http.StatusOK {
				t.Fatalf("%s: %s: status %d", name, call, w.Code)
			}
		}
		a := p.audit()
		err := a.check(2)
		if a.Repeated != c.repeated || (err == nil) != (c.want == "") || err != nil && !strings.Contains(err.Error(), c.want) {
			t.Errorf("%s: %d repeated calls and error %v, want %d and %q", name, a.Repeated, err, c.repeated, c.want)
		}
		if p.reset(); p.audit() != (Audit{}) {
			t.Errorf("%s: after the reset: %+v", name, p.audit())
		}
	}
}
