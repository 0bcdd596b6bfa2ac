package server

import (
	"strings"
	"testing"

	"github.com/assent-tx/assent/internal/protocol/wire"
)

// The leader cannot tell who owns a transaction that began without authentication, so the API must.
func TestReadDataDoesNotSeeArchivedResults(t *testing.T) {
	f := newIndiscreet()
	f.t.Archived, f.t.Branches[0].Payloads = true, nil
	s := newWithLogins(t, f, Logins{})
	for _, owner := range []string{"shop", ""} {
		f.t.Owner = owner
		for who, sees := range map[string]bool{"shop": true, "read-data": false} {
			if got := s.expect(t, 200, who, "GET "+someTransaction, ""); strings.Contains(got, canary+"-data") != sees {
				t.Errorf("with the owner %q, %s gets %s", owner, who, got)
			}
		}
	}
}

func TestStepOfACommittedTransactionSaysThatItLacksResults(t *testing.T) {
	for state, want := range map[wire.TxnState]bool{wire.TxnActive: false, wire.TxnCommitting: true, wire.TxnCommitted: true, wire.TxnAborted: false} {
		step := &wire.Transaction{State: state}
		if state == wire.TxnAborted {
			step.Abort = &wire.Abort{}
		}
		if rest, grpc := stepJSON(step).ResultsOmitted, stepProto(step).GetResultsOmitted(); rest != want || grpc != want {
			t.Errorf("%s: results_omitted is %t over REST, and %t over gRPC", state, rest, grpc)
		}
	}
}
