package main

import (
	"slices"
	"strings"
	"testing"

	"github.com/assent-tx/assent/internal/protocol/wire"
)

// abortedWithMessage returns a restored transaction whose message has the given fields.
func abortedWithMessage(fields string) string {
	return `{"id":"` + someID + `","state":"aborting","restored":true,"abort":{"reason":"RESTORED"},"branches":[` +
		`{"id":"1","service":"mail","action":"receipt","when":"after_commit",` + fields + `},` +
		`{"id":"2","service":"shop","action":"check","when":"check","state":"hazard","hazard":"unknown"}]}`
}

func TestRecoveryKeepsThePayloadsOfUnsentMessages(t *testing.T) {
	withheld, shown := abortedWithMessage(`"results_omitted":true`), abortedWithMessage(`"payloads":[{"to":"alice"}]`)
	list := `{"entries":[{"transaction":` + withheld + `,"action":"review","unresolved":true}]}`
	for _, c := range []struct {
		command, transaction string
		code                 int
		says                 string
		resolves             bool
	}{
		{"list -o json", shown, exitFailed, "alice", false},
		{"list -o json", withheld, exitFailed, "results_omitted", false},
		{"resolve --count 1 --reason checked", shown, exitOK, "alice", true},
		{"resolve --count 1 --reason checked", withheld, exitRefused, "read-data", false},
		{"resolve --count 1 --reason=", shown, exitUsage, "--reason", false},
	} {
		api, url := startFake(t, response{200, list}, response{200, c.transaction})
		code, out, errText := assent(t, "", strings.Fields("recovery "+c.command+" --url "+url)...)
		resolves := slices.ContainsFunc(api.requests, func(r string) bool { return strings.HasPrefix(r, "POST") })
		if code != c.code || !strings.Contains(out+errText, c.says) || resolves != c.resolves {
			t.Errorf("%+v: exit code %d after %q\n%s%s", c, code, api.requests, out, errText)
		}
	}
}

func TestIncompleteRecoveryListIsNoAllClear(t *testing.T) {
	for note, want := range map[string]int{"No mark shows a commit.": exitOK, wire.IncompleteNote + "payments cannot be read.": exitFailed} {
		_, url := startFake(t, response{200, `{"entries":[],"notes":["` + note + `"]}`})
		code, out, _ := assent(t, "", "recovery", "list", "--url", url)
		if code != want || !strings.Contains(out, note) || strings.Contains(out, "No transaction is in question") != (want == exitOK) {
			t.Errorf("exit code %d, want %d\n%s", code, want, out)
		}
	}
}

func TestReverseShowsItsOperationsOrSaysWhyNot(t *testing.T) {
	transaction := func(fields string) string {
		return `{"id":"` + someID + `","state":"committed","branches":[{"id":"1","service":"payments"` + fields + `}]}`
	}
	for _, c := range []struct{ output, fields, says string }{
		{"", `,"payloads":[{"amount":4711}]`, `payments: [{"amount":4711}]`},
		{"-o json", `,"payloads":[{"amount":4711}]`, "4711"},
		{"", `,"results_omitted":true`, "read-data"},
		{"", "", "has not reported"},
	} {
		list := `{"entries":[{"transaction":` + transaction(c.fields) +
			`,"action":"reverse","unresolved":true,"records":[{"service":"payments","branch":1,"state":"committed"}]}]}`
		_, url := startFake(t, response{200, list}, response{200, transaction("")})
		if _, out, errText := assent(t, "", strings.Fields("recovery list "+c.output+" --url "+url)...); !strings.Contains(out, c.says) {
			t.Errorf("%+v:\n%s%s", c, out, errText)
		}
	}
}
