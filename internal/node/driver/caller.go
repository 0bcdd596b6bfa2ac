package driver

import (
	"context"
	"slices"

	"github.com/assent-tx/assent/internal/core/shard"
	"github.com/assent-tx/assent/internal/core/txn"
	"github.com/assent-tx/assent/internal/protocol/reason"
	"github.com/assent-tx/assent/internal/protocol/wire"
)

// Compile-time check that any valid caller name and reason fits into a record.
const (
	_ = uint(txn.MaxNameBytes - wire.MaxCallerBytes)
	_ = uint(txn.MaxMessageBytes - wire.MaxReasonBytes)
)

// withCaller attaches the caller's identity to an event, so that the shard can check ownership.
func withCaller(ctx context.Context, token shard.Token, ev shard.Event) shard.Event {
	if c := wire.CallerOf(ctx); c != (wire.Caller{}) {
		return &shard.WithCaller{Token: token, Caller: shard.Caller(c), Request: ev}
	}
	return ev
}

// isNonOwner reports whether the caller is authenticated as someone other than the transaction's owner. It returns
// false if the caller or the owner is anonymous.
func isNonOwner(ctx context.Context, owner string) bool {
	name := wire.CallerOf(ctx).Name
	return name != "" && owner != "" && owner != name
}

// forNonOwner redacts the response to a step if the caller does not own the transaction. The caller sees the transaction's
// state and the outcome of its own step. Otherwise, enlisting a step would be a way to read another identity's transaction.
func forNonOwner(ctx context.Context, t wire.Transaction, s *wire.Step) wire.Transaction {
	if !isNonOwner(ctx, t.Owner) {
		return t
	}
	t.Branches, t.WaitsFor = nil, nil
	t.OmitSubject()
	if a := t.Abort; a != nil {
		ofStep := a.Reason == reason.ExecuteRefused || a.Reason == reason.ExecuteConflict || a.Reason == reason.ActionRefused
		// Show the abort's details only if this step caused the abort. A replay does not qualify: after the abort,
		// every step is reported as a replay, even a step that was never enlisted.
		if !ofStep || t.Replayed || !slices.Contains(s.Services(), a.Service) {
			t.Abort = &wire.Abort{Reason: a.Reason, Message: "details are shown to the transaction's owner", Retry: a.Retry}
		}
	}
	return t
}
