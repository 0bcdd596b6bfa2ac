package server

import (
	"context"
	"testing"

	"github.com/assent-tx/assent/internal/node/auth/access"
	"github.com/assent-tx/assent/internal/protocol/evidence"
	"github.com/assent-tx/assent/internal/protocol/wire"
)

func fullRecovery() wire.RecoveryPage {
	return wire.RecoveryPage{NextPageToken: someID, Notes: []string{"Some."}, Entries: []wire.RecoveryEntry{{
		Transaction: wire.Transaction{ID: someID, State: "committed"}, Unresolved: true,
		Records: []wire.DatabaseRecord{{Service: "a", Branch: 1, State: evidence.Prepared, Listed: true}},
		Advice:  wire.Advice{Action: wire.ActionCommit, Text: "Commit it.", Commands: []string{"assent recovery commit"}, Unfinished: true},
	}}}
}

func (*fake) Recovery(context.Context, wire.RecoveryQuery) (wire.RecoveryPage, error) {
	return fullRecovery(), nil
}

func (*fake) FinishOrphans(context.Context, wire.FinishRequest) (wire.RecoveryEntry, error) {
	return fullRecovery().Entries[0], nil
}

func (r *recorder) Recovery(_ context.Context, q wire.RecoveryQuery) (wire.RecoveryPage, error) {
	return fullRecovery(), r.record("Recovery", q)
}

func (r *recorder) FinishOrphans(_ context.Context, q wire.FinishRequest) (wire.RecoveryEntry, error) {
	return fullRecovery().Entries[0], r.record("FinishOrphans", q)
}

func TestOperationsToReverseAreShownOnlyToThoseWhoSeePayloads(t *testing.T) {
	e := wire.RecoveryEntry{Transaction: wire.Transaction{Owner: "shop", Branches: []wire.Branch{{Payloads: [][]byte{[]byte(`30`)}}}}}
	for name, want := range map[string]int{"shop": 1, "another": 0} {
		c := &caller{Identity: &access.Identity{Name: name}}
		if b := c.redactedEntry(e).Transaction.Branches[0]; len(b.Payloads) != want || b.Withheld != (want == 0) {
			t.Errorf("%s sees %+v", name, b)
		}
	}
}
