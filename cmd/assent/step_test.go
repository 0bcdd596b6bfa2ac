package main

import (
	"strings"
	"testing"
)

const (
	interactiveTx = `{"id":"` + someID + `","state":"active","branches":[],"interactive":true}`
	stepAnswer    = `{"transaction":` + interactiveTx + `,"results":[{"balance":7},null]}`
	omittedStep   = `{"transaction":` + committedTx + `,"results_omitted":true}`
	onlyKeyTx     = `{"id":"` + someID + `","state":"committed","branches":[],"archived":true,"replayed":true,"results_omitted":true}`
	victimTx      = `{"id":"` + someID + `","state":"aborted","abort":{"reason":"DEADLOCK","message":"x waits"},"branches":[],"interactive":true}`
	someLocks     = `{"locks":[{"service":"a","shard":0,"holders":[{"transaction":"` + someID + `","mode":"IX","age":"2026-11-23T15:54:45.361Z"}],"waiters":[]},
		{"service":"a","key":"k","shard":1,"holders":[],"waiters":[{"transaction":"` + someID + `","mode":"U","since":"2026-11-23T15:54:45.361Z"}]}],"next_page_token":"a/k"}`
	someDeadlocks = `{"deadlocks":[{"at":"2026-11-23T15:54:45.361Z","shard":0,"victim":"` + someID + `","restarted":true,"cycle":[{"transaction":"x","service":"a","key":"k","mode":"X","waits_for":"y"}]}]}`
)

func TestInteractiveCommandsSendRequestsAndPrintResults(t *testing.T) {
	for _, c := range []struct {
		name     string
		args     string
		response response
		code     int
		request  string // expected prefix
		out      string // expected substring
	}{
		{
			"begin", "txn begin --id " + someID + " --timeout 30s --idle-timeout 1s --retry-of " + someID,
			response{200, interactiveTx},
			0,
			`POST /v1/transactions:begin {"id":"` + someID + `","timeout":"30s","idle_timeout":"1s","retry_of":"` + someID + `"}`, someID + "\n",
		},
		{"begin again", "txn begin --retry-of " + someID, response{200, interactiveTx}, 0, `POST /v1/transactions:begin {"id":"`, someID + "\n"},
		{"begin without id", "txn begin", response{200, interactiveTx}, 0, `POST /v1/transactions:begin {"id":"0`, someID + "\n"},
		{
			"now", "txn step " + someID + ` 3 --op a={"n":1} --op b=null --now --lock a=k --shared b=l --update b=m`,
			response{200, stepAnswer},
			0,
			`POST /v1/transactions/` + someID + `/operations {"step":3,"operations":[{"service":"a","payload":{"n":1},"when":"now"},{"service":"b","payload":null,"when":"now"}],"locks":[{"service":"a","key":"k","mode":"exclusive"},{"service":"b","key":"l","mode":"shared"},{"service":"b","key":"m","mode":"update"}]}`,
			"{\"balance\":7}\nnull\n",
		},
		{"at commit", "txn step " + someID + ` 3 --op a=1`, response{200, stepAnswer}, 0, `POST /v1/transactions/` + someID + `/operations {"step":3,"operations":[{"service":"a","payload":1}]}`, "active"},
		{"locks alone", "txn step " + someID + " 1 --lock a=k", response{200, interactiveTx}, 0, `POST /v1/transactions/` + someID + `/locks {"step":1,"locks":[{"service":"a","key":"k","mode":"exclusive"}]}`, "active"},
		{"victim", "txn step " + someID + " 1 --lock a=k", response{200, victimTx}, 1, "POST", "DEADLOCK"},
		{"victim with operations", "txn step " + someID + " 1 --op a=1 --now", response{200, `{"transaction":` + victimTx + `}`}, 1, "POST", ""},
		{"omitted results", "txn step " + someID + " 1 --op a=1 --now", response{200, omittedStep}, 3, "POST", ""},
		{"omitted results of deferred work", "txn step " + someID + " 1 --op a=1", response{200, omittedStep}, 0, "POST", "committed"},
		{"only the key is left", "txn submit --op a=1 --idempotency-key k", response{200, onlyKeyTx}, 0, "POST", "omitted with the branches"},
		{"commit", "txn commit " + someID + " --wait completed", response{200, committedTx}, 0, `POST /v1/transactions/` + someID + `/commit {"wait":"completed"}`, "committed"},
		{"commit of a victim", "txn commit " + someID, response{200, victimTx}, 1, "POST", "DEADLOCK"},
		{"nothing to execute now", "txn step " + someID + " 1 --lock a=k --now", response{}, 2, "", ""},
		{"bad lock", "txn step " + someID + " 1 --lock a", response{}, 2, "", ""},
		{"bad operation", "txn step " + someID + " 1 --op a={", response{}, 2, "", ""},
		{"locks", "locks --service a --key k --waited --page-size 7", response{200, someLocks}, 0, "GET /v1/locks?key=k&page_size=7&service=a&waited=true", "(whole service)"},
		{"no locks", "locks", response{200, `{"locks":[]}`}, 0, "GET /v1/locks?page_size=100", "no matching locks"},
		{"deadlocks", "deadlocks", response{200, someDeadlocks}, 0, "GET /v1/deadlocks", "x waits for a/k (X) behind y"},
		{"no deadlocks", "deadlocks", response{200, `{"deadlocks":[]}`}, 0, "GET", "no deadlocks"},
	} {
		t.Run(c.name, func(t *testing.T) {
			f, url := startFake(t, c.response)
			code, out, errText := assent(t, "", append(strings.Fields(c.args), "--url", url)...)
			if code != c.code || !strings.Contains(out, c.out) {
				t.Errorf("exit code %d, want %d:\n%s%s", code, c.code, out, errText)
			}
			if c.request == "" && len(f.requests) > 0 || c.request != "" && (len(f.requests) != 1 || !strings.HasPrefix(f.requests[0], c.request)) {
				t.Errorf("requests %q\nwant     %s", f.requests, c.request)
			}
			if c.code == 1 && !strings.Contains(errText, "aborted") {
				t.Errorf("the abort is reported as %q", errText)
			}
		})
	}
}

// The id generated for a retry maps to the same shard as the first attempt, whose record holds
// the transaction's age.
func TestRetryIDMapsToTheShardOfTheFirstAttempt(t *testing.T) {
	f, url := startFake(t, response{200, interactiveTx}, response{200, interactiveTx})
	for range 2 { // a random id would match with a probability of 1 in 4,096
		if code, _, errText := assent(t, "", "txn", "begin", "--retry-of", someID, "--url", url); code != 0 {
			t.Fatal(errText)
		}
	}
	for _, r := range f.requests {
		_, id, _ := strings.Cut(r, `"id":"`)
		if id[15:18] != someID[15:18] || id[:13] == someID[:13] {
			t.Errorf("the retry of %s: %s", someID, r)
		}
	}
}
