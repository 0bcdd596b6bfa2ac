package server

import (
	"net/http"
	"strings"
	"testing"
)

func TestOnlyTheStrictGateWaitsForLocalCommitsAndVotes(t *testing.T) {
	for _, c := range []struct {
		localCommitsOff, hasItsVotes bool
		says                         string // empty if the strict gate passes
	}{
		{false, true, ""},
		{true, true, "cannot check local commits"},
		{false, false, "does not vote"},
	} {
		s := newServer(t, &fake{ready: true}, Limits{})
		s.localCommitsOff, s.hasItsVotes = func() bool { return c.localCommitsOff }, func() bool { return c.hasItsVotes }
		for query, strict := range map[string]bool{"": false, "?strict=false": false, "?strict": true, "?strict=1": true, "?strict=yes": true} {
			status, text := http.StatusOK, ""
			if strict && c.says != "" {
				status, text = http.StatusServiceUnavailable, c.says
			}
			if w := send(t, s, "GET", "/readyz/agents"+query, ""); w.Code != status || !strings.Contains(w.Body.String(), text) {
				t.Errorf("%+v, query %q: %d %s", c, query, w.Code, w.Body)
			}
		}
	}
}
