package main

import (
	"strings"
	"testing"

	"github.com/assent-tx/assent/internal/testbed/freeport"
)

func TestStatusPrintsFindingsAndSetsTheExitCode(t *testing.T) {
	const found = `","at":"2026-03-02T09:14:00Z","findings":[{"said":"no\nway","next_try":"2026-03-02T09:14:06Z",` +
		`"affected":[{"text":"t","list":"/v1/locks?key=a+b&service=s&waited=true"}]}]}`
	for _, c := range []struct {
		body, says string
		code       int
	}{
		{`{"status":"ok"}`, "OK: all is well", 0},
		{`{"status":"ok","findings":[{"kind":"cleanup_held","severity":"notice"}]}`, "OK: all is well", 0},
		{`{"status":"ok","findings":[{"kind":"agent_down","severity":"notice"}]}`, "OK: 1 finding", 0},
		{`{"status":"warning` + found, "$ assent locks --waited --service=s --key='a b'", 1},
		{`{"status":"critical` + found, "In 6 s.", 2},
		{`{}`, "", exitUnknown},
	} {
		_, url := startFake(t, response{200, c.body}, response{200, c.body})
		if code, out, _ := assent(t, "", "status", "--url", url); code != c.code || !strings.Contains(out, c.says) || strings.Contains(out, "\nway") {
			t.Errorf("%s: %d\n%s", c.body, code, out)
		}
		if code, out, _ := assent(t, "", "status", "--url", url, "-o", "json"); code != c.code || code != exitUnknown && out != c.body+"\n" {
			t.Errorf("%s as JSON: %d\n%s", c.body, code, out)
		}
	}
	unreachable, err := freeport.Address()
	if err != nil {
		t.Fatal(err)
	}
	code, out, errText := assent(t, "", "status", "--url", "http://"+unreachable, "--retry-for", "0s")
	if code != exitUnknown || !strings.Contains(errText, "--config") {
		t.Errorf("unreachable coordinator: %d %s%s", code, out, errText)
	}
}

func TestTxnListFiltersByAgeAndReason(t *testing.T) {
	url, _ := serving(t)
	_, begun, _ := assent(t, "", "txn", "begin", "--url", url, "-o", "json")
	id := strings.Split(begun, `"`)[3]
	assent(t, "", "txn", "rollback", id, "--url", url)
	for flag, listed := range map[string]bool{"--reason=client_rollback": true, "--reason=TIMEOUT": false, "--older-than=1h": false} {
		if code, out, text := assent(t, "", "txn", "list", flag, "--url", url); code != 0 || strings.Contains(out, id) != listed {
			t.Errorf("%s: %d %s%s", flag, code, out, text)
		}
	}
}
