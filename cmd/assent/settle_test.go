package main

import (
	"fmt"
	"net/http"
	"strings"
	"testing"
)

// The output for a stuck branch or its service points to the settle command, which explains
// the remaining steps.
func TestStuckBranchOutputSuggestsSettle(t *testing.T) {
	branch := func(state, more string) string {
		return `{"id":"` + someID + `","state":"committing","branches":[{"id":"2","service":"stock","state":"` + state + `"` + more + `}]}`
	}
	const settledSo = `,"settlement":{"outcome":"rolled_back","reason":"seen","at":"2026-12-01T00:00:00Z"}`
	for _, c := range []struct {
		name, args string
		response   response
		want, not  []string
	}{
		{"committing", "txn get " + someID, response{200, branch("committing", `,"last_error":"refused"`)}, []string{"assent service wake stock", "assent txn settle " + someID + " 2 "}, nil},
		{"rolling back", "txn get " + someID, response{200, branch("rolling_back", `,"last_error":"refused"`)}, []string{"assent txn settle " + someID + " 2 "}, nil},
		{"under way", "txn get " + someID, response{200, branch("committing", "")}, nil, []string{"settle"}},
		{"not decided", "txn get " + someID, response{200, branch("preparing", `,"last_error":"refused"`)}, nil, []string{"settle"}},
		{"outcome not reported", "txn get " + someID, response{200, branch("hazard", `,"hazard":"rolled_back"`+settledSo)}, []string{"settled as rolled_back: seen"}, []string{"reports"}},
		{"outcome reported", "txn get " + someID, response{200, branch("hazard", `,"hazard":"unknown"`+settledSo)}, []string{"reports unknown"}, nil},
		{"list", "txn list --state hazard", response{200, `{"transactions":[` + branch("committed", settledSo) + `]}`}, []string{"SETTLED"}, []string{"HAZARD"}},
		{"settled before", "txn settle " + someID + " 2 committed --reason x", response{200, `{"id":"` + someID + `","state":"committed","replayed":true}`}, []string{"already settled as committed, so nothing has changed"}, []string{"REPLAYED"}},
		{"locked keys", "txn get " + someID, response{200, `{"id":"` + someID + `","state":"committing","keys":[{"service":"a","key":"1","mode":"shared"},{"service":"b","key":"2","mode":"shared"}],"locked_services":["b"]}`}, []string{"LOCKED  b=2"}, []string{"LOCKED  a=1"}},
		{"lost and resolved", "txn list", response{200, `{"transactions":[` + branch("hazard", `,"hazard":"rolled_back","resolution":"ok"`+settledSo) + `]}`}, []string{"LOST stock"}, nil},
		{"dropped", "txn get " + someID, response{200, branch("dropped", `,"action":"mail","when":"after_commit"`)}, []string{"DROPPED", "stock/mail: taken out"}, []string{"LOST"}},
		{"position", "txn get " + someID, response{200, `{"id":"` + someID + `","state":"aborted","abort":{"reason":"ACTION_REFUSED","service":"stock","position":1}}`}, []string{"position 1 among the actions at stock, counted from 0"}, nil},
		{"delete with a message", "service delete stock", response{http.StatusOK, `{"name":"stock","state":"draining","health":{"outbox":1}}`}, []string{"--service stock --state outbox"}, []string{"0 open"}},
		{"help", "txn settle --help", response{}, []string{"--dry-run\n", "--state preparing", "--state in_doubt", "assent txn rollback", "assent txn resolve", "contradicts"}, nil},
		{"delete", "service delete stock", response{http.StatusOK, `{"name":"stock","state":"draining","open_transactions":2}`}, []string{"assent txn list --service stock", "assent txn settle --help"}, nil},
		{"put while it drains", "service put stock --base http://h", response{http.StatusOK, `{"name":"stock","state":"draining","open_transactions":2}`}, []string{"registered again"}, nil},
	} {
		t.Run(c.name, func(t *testing.T) {
			_, url := startFake(t, c.response)
			_, out, errText := assent(t, "", append(strings.Fields(c.args), "--url", url)...)
			out += errText
			for _, want := range c.want {
				if !strings.Contains(out, want) {
					t.Errorf("no %q in:\n%s", want, out)
				}
			}
			for _, not := range c.not {
				if strings.Contains(out, not) {
					t.Errorf("%q in:\n%s", not, out)
				}
			}
		})
	}
}

// Removing a service reports its open transactions across all shards.
func TestServiceDeleteCountsOpenTransactionsOfAllShards(t *testing.T) {
	url, _ := serving(t, "--shards", "4")
	put := []string{"service", "put", "a", "--base", "http://127.0.0.1:1", "--url", url, "-o", "json"} // nothing listens there
	assent(t, "", put...)
	const open = 8
	for i := range open {
		if code, _, errText := assent(t, "", "txn", "submit", "--op", "a=1", "--lock", fmt.Sprintf("a=k/%d", i), "--timeout", "60s", "--wait", "none", "--url", url); code != 0 {
			t.Fatal(errText)
		}
	}
	want := fmt.Sprintf(`"open_transactions":%d,`, open)
	if _, out, _ := assent(t, "", put...); !strings.Contains(out, want) {
		t.Errorf("registered again: %s", out)
	}
	if code, out, errText := assent(t, "", "service", "delete", "a", "--request-wait", "2s", "--url", url, "-o", "json"); code != exitUnknown || !strings.Contains(out, want) {
		t.Errorf("removed: %d %s%s", code, out, errText)
	}
}
