package main

import (
	"slices"
	"testing"
)

func TestResolveRestoredSkipsHalfCommittedTransactions(t *testing.T) {
	const (
		committed  = `{"state":"hazard","hazard":"committed"}`
		rolledBack = `{"state":"rolled_back"}`
	)
	aborting := func(id, branches string) string {
		return `{"id":"` + id + `","state":"aborting","ended_at":"2026-01-01T00:00:00Z","hazard":true,"restored":true,"branches":[` + branches + `]}`
	}
	page := `{"transactions":[` + aborting("none", rolledBack+","+rolledBack) + "," + aborting("half", committed+","+rolledBack) + "," + aborting("all", committed+","+committed) + `]}`
	f, url := startFake(t, response{200, page}, response{200, committedTx}, response{200, committedTx})
	operator{t, url}.says("txn resolve --restored --note n -o json", exitFailed, `{"resolved":2,"not_ended":0,"held_messages":0,"branch_hazard":1}`)
	want := []string{`POST /v1/transactions/none/resolve {"note":"n"}`, `POST /v1/transactions/all/resolve {"note":"n"}`}
	if got := f.requests[1:]; !slices.Equal(got, want) {
		t.Errorf("requests = %q, want %q", got, want)
	}
}
