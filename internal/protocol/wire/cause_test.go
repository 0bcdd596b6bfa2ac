package wire

import "testing"

func TestCauseWithholdsParticipantErrorDetails(t *testing.T) {
	for text, want := range map[string]string{
		"":                               "",
		"account 7 has only 12":          "(details withheld)",
		`status 500: {"a":"status 123"}`: "status 500 (details withheld)",
		"dial tcp 127.0.0.1:1: connect: connection refused":          "connection refused (details withheld)",
		"the service refuses our signature or credential: card 4242": "refuses our signature or credential (details withheld)",

		`status 200 without {"outcome":"committed"}, which require_outcome demands: {"a":1}`: `status 200: without {"outcome":"committed"}, which require_outcome demands (details withheld)`,
		`status 200, but the body matches nothing in the action's undone_bodies: {"a":1}`:    "status 200: the body matches nothing in the action's undone_bodies (details withheld)",
		StatusNotFound + ": commit returned unknown; status: status 404: card 4242":          StatusNotFound + " (details withheld)",
	} {
		if got := Cause(text); got != want {
			t.Errorf("%q: %q, want %q", text, got, want)
		}
	}
}
