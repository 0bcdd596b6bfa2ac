package node

import (
	"context"
	"slices"

	"github.com/assent-tx/assent/internal/reason"
	"github.com/assent-tx/assent/internal/shard"
	"github.com/assent-tx/assent/internal/txn"
	"github.com/assent-tx/assent/internal/wire"
)

// What a caller may have can be stored.
const (
	_ = uint(txn.MaxNameBytes - wire.MaxCallerBytes)
	_ = uint(txn.MaxMessageBytes - wire.MaxReasonBytes)
)

// withCaller is a request as the shard takes it, which checks the owner.
func withCaller(ctx context.Context, token shard.Token, ev shard.Event) shard.Event {
	if c := wire.CallerOf(ctx); c != (wire.Caller{}) {
		return &shard.As{Token: token, Caller: shard.Caller(c), Request: ev}
	}
	return ev
}

// forGuest is the answer to a step in another's transaction: the state, and what became of that step.
// Otherwise a step would be a way to read the transaction.
func forGuest(ctx context.Context, t wire.Transaction, s *wire.Step) wire.Transaction {
	if name := wire.CallerOf(ctx).Name; name == "" || t.Owner == "" || t.Owner == name {
		return t
	}
	t.Branches, t.WaitsFor = nil, nil
	if a := t.Abort; a != nil {
		ofStep := a.Reason == reason.ExecuteRefused || a.Reason == reason.ExecuteConflict || a.Reason == reason.ActionRefused
		if !ofStep || !slices.Contains(s.Services(), a.Service) {
			t.Abort = &wire.Abort{Reason: a.Reason, Message: "the owner of the transaction is told more"}
		}
	}
	return t
}
