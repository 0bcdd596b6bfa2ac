package main

import (
	"slices"
	"strings"
	"testing"
)

func restoredPage(next string, transactions ...string) response {
	for i, t := range transactions {
		id, rest, _ := strings.Cut(t, " ")
		state, branch, _ := strings.Cut(rest, " ")
		transactions[i] = `{"id":"` + id + `","state":"` + state + `","hazard":true,"restored":true,"branches":[{"id":"1","state":"` + branch + `"}]}`
	}
	return response{200, `{"transactions":[` + strings.Join(transactions, ",") + `],"next_page_token":"` + next + `"}`}
}

func TestResolveRestoredVisitsEveryPage(t *testing.T) {
	f, url := startFake(t,
		restoredPage("p2", "a committed done", "b preparing acting", "c aborted hazard"), response{200, committedTx},
		restoredPage("p3"),
		restoredPage("", "d aborted undone", "e committed held"), response{409, refusedBy("NOT_A_HAZARD", "")}, response{409, refusedBy("AFTER_COMMIT_UNDECIDED", "")},
	)
	operator{t, url}.says("txn resolve --restored --note n -o json", exitFailed, `{"resolved":1,"already_resolved":1,"not_ended":1,"held_messages":1,"branch_hazard":1}`)
	want := []string{
		"GET /v1/transactions?page_size=1000&state=restored",
		`POST /v1/transactions/a/resolve {"note":"n"}`,
		"GET /v1/transactions?page_size=1000&page_token=p2&state=restored",
		"GET /v1/transactions?page_size=1000&page_token=p3&state=restored",
		`POST /v1/transactions/d/resolve {"note":"n"}`,
		`POST /v1/transactions/e/resolve {"note":"n"}`,
	}
	if !slices.Equal(f.requests, want) {
		t.Errorf("sent:\n%s", strings.Join(f.requests, "\n"))
	}
}

func TestResolveRestoredExitCodes(t *testing.T) {
	for name, c := range map[string]struct {
		answers []response
		code    int
		want    []string
	}{
		"none":      {[]response{restoredPage("")}, exitOK, []string{"resolved: 0"}},
		"not ended": {[]response{restoredPage("", "a aborting undoing")}, exitUnknown, []string{"not ended: 1"}},
		"a hazard":  {[]response{restoredPage("", "a aborted hazard")}, exitFailed, []string{"a branch that is a hazard: 1"}},
		"stopped": {
			[]response{restoredPage("", "a committed done", "b committed done", "c committed done"), {200, committedTx}, {403, refusedBy("PERMISSION_DENIED", "")}},
			exitRefused,
			[]string{"resolved: 1", "transaction b: PERMISSION_DENIED", "safe to repeat"},
		},
	} {
		t.Run(name, func(t *testing.T) {
			_, url := startFake(t, c.answers...)
			operator{t, url}.says("txn resolve --restored --note n", c.code, c.want...)
		})
	}
}

func TestResolveSendsNoEffectOnlyIfAsked(t *testing.T) {
	freed := strings.Replace(abortedTx, "{", `{"key_freed":true,`, 1)
	f, url := startFake(t, response{200, strings.Replace(freed, "freed", "freeable", 1)}, response{200, freed})
	resolve := strings.Fields("txn resolve " + someID + " --note n --url " + url)
	if _, out, _ := assent(t, "", resolve...); !strings.Contains(out, "--no-effect") {
		t.Errorf("a plain resolve does not say that the key stays blocked:\n%s", out)
	}
	if _, out, _ := assent(t, "", append(resolve, "--no-effect")...); !strings.Contains(out, "KEY FREED") {
		t.Errorf("the output does not say that the key is free:\n%s", out)
	}
	if got := f.requests; strings.Contains(got[0], "no_effect") || !strings.Contains(got[1], `"no_effect":true`) {
		t.Errorf("the requests are %q", got)
	}
	if code, _, _ := assent(t, "", "txn", "resolve", "--restored", "--no-effect", "--note", "n", "--url", url); code != exitUsage {
		t.Errorf("--restored with --no-effect has the exit code %d", code)
	}
}
