package main

import (
	"fmt"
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

func TestStatusPrintsSharedAdviceOnce(t *testing.T) {
	var list []string
	for i, name := range []string{"bank-a", "bank-b", "bank-c", "bank-d"} {
		state := "in_doubt"
		if name == "bank-c" {
			state = "outbox"
		}
		list = append(list, fmt.Sprintf(`{"kind":"service_silent","severity":"warning","subject":"%[1]s","cause":"%[1]s is silent",`+
			`"said":"no\nway","affected":[{"text":"Some wait.","list":"/v1/transactions?service=%[1]s&state=preparing"},`+
			`{"text":"Others too.","list":"/v1/transactions?service=%[1]s&state=%[3]s"}],"not_affected":"Work without %[1]s.",`+
			`"next_try":"2026-03-02T09:14:0%[2]dZ","outlook":"Assent keeps retrying.","runbook":"silent-guide","ways":[`+
			`{"case":"It is down","advice":"Start\u001bit.","command":"assent service wake %[1]s"},`+
			`{"case":"It is gone","advice":"Remove it.","command":"assent service remove-instance %[1]s pod-%[2]d"}]}`, name, i+1, state))
	}
	body := `{"status":"warning","node":"n1","at":"2026-03-02T09:14:00Z","findings":[` + strings.Join(list, ",") +
		`,{"kind":"node_down","severity":"warning","subject":"n3","cause":"Node n3 is down","outlook":"It may return.","runbook":"down-guide"}]}`
	member := func(name, state string, pod int) string {
		return fmt.Sprintf(`warning: %[1]s is silent
  Last error    "no\nway"
  Affected      Some wait.
                Others too.
                  $ assent txn list --service=%[1]s --state=%[2]s
  What to do    If it is gone: Remove it.
                  $ assent service remove-instance %[1]s pod-%[3]d
`, name, state, pod)
	}
	want := `WARNING: 5 findings (n1 at 2026-03-02T09:14:00Z)

warning: Node n3 is down
  Outlook       It may return.
  Guide         down-guide

` + member("bank-a", "in_doubt", 1) + member("bank-b", "in_doubt", 2) + member("bank-c", "outbox", 3) + member("bank-d", "in_doubt", 4) + `
For each of the 4 findings above, where SERVICE is the name in its first line:
  Affected      To list the transactions or locks:
                  $ assent txn list --service=SERVICE --state=preparing
  Not affected  Work without SERVICE.
  Next try      In 1 s to 4 s. Assent keeps retrying.
  What to do    "If it is down: Start\x1bit."
                  $ assent service wake SERVICE
  Guide         silent-guide
`
	_, url := startFake(t, response{200, body}, response{200, body})
	if code, out, _ := assent(t, "", "status", "--url", url); code != exitWarning || out != want {
		t.Errorf("exit code %d with\n%s\nwant\n%s", code, out, want)
	}
	if code, out, _ := assent(t, "", "status", "--url", url, "-o", "json"); code != exitWarning || out != body+"\n" {
		t.Errorf("as JSON: exit code %d with\n%s", code, out)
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
