package server

import (
	"context"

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
