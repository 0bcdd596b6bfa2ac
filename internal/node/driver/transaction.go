package driver

import (
	"cmp"
	"context"

	"github.com/assent-tx/assent/internal/core/shard"
	"github.com/assent-tx/assent/internal/core/txn"
	"github.com/assent-tx/assent/internal/protocol/localcommit"
	"github.com/assent-tx/assent/internal/protocol/reason"
	"github.com/assent-tx/assent/internal/protocol/txnid"
	"github.com/assent-tx/assent/internal/protocol/wire"
)

// This file has the requests that apply to any transaction, whether one-shot or interactive.

func parseID(s string) (txnid.ID, error) {
	id, err := txnid.Parse(s)
	if err != nil {
		return id, reason.New(reason.InvalidID, "use UUIDv7 ids (RFC 9562), in lower case", "%q: %v", s, err)
	}
	return id, nil
}

// Transaction returns the current state of a transaction, with the payloads of its unfinished branches.
func (d *Driver) Transaction(ctx context.Context, id string) (wire.Transaction, error) {
	tid, err := parseID(id)
	if err != nil {
		return wire.Transaction{}, err
	}
	return d.get(ctx, tid, true)
}

func (d *Driver) get(ctx context.Context, id txnid.ID, payloads bool) (wire.Transaction, error) {
	token := shard.Token(d.tokens.Add(1))
	rep := d.home(id).do(ctx, token, &shard.Get{Token: token, ID: id}, &shard.Cancel{ID: id})
	t, err := d.orArchived(ctx, id, withData(rep.View, payloads), rep.Err, archivedGet)
	return t, asError(err)
}

// Rollback aborts an undecided transaction. For an unknown id, it ensures that the id can never begin.
func (d *Driver) Rollback(ctx context.Context, id string) (wire.Transaction, error) {
	tid, err := parseID(id)
	if err != nil {
		return wire.Transaction{}, err
	}
	check, unchecked := d.checkBeforeRollback(ctx, tid)
	if unchecked != nil {
		return wire.Transaction{}, unchecked
	}
	if check != nil && check.Ruling == localcommit.MustCommit {
		return wire.Transaction{}, committedLocally(tid, check.Service)
	}
	// A database that may have committed the transaction does not respond. Do not record an abort, because the
	// caller would take it for the outcome.
	if check != nil && check.Ruling == localcommit.MustWait && len(check.Silent) > 0 {
		return wire.Transaction{}, markUnchecked(tid, check.Silent[0])
	}
	t, refused := d.sendRollback(ctx, tid, "")
	if refused != nil && refused.Code == reason.IDExpired {
		refused = d.explainExpiry(ctx, tid, refused, check)
	}
	return t, asError(refused)
}

// sendRollback sends a rollback to the transaction's home shard, and waits for the decision. cause may be empty.
func (d *Driver) sendRollback(ctx context.Context, id txnid.ID, cause string) (wire.Transaction, *reason.Error) {
	token := shard.Token(d.tokens.Add(1))
	rep := d.home(id).do(ctx, token, &shard.Rollback{Token: token, ID: id, Cause: cause}, &shard.Cancel{ID: id})
	return d.orArchived(ctx, id, withData(rep.View, false), rep.Err, archivedRollback)
}

var afterCommitChoices = map[string]shard.AfterCommitChoice{"run": shard.RunAfterCommit, "drop": shard.DropAfterCommit}

// Resolve closes a hazard with an operator's note.
func (d *Driver) Resolve(ctx context.Context, id string, r wire.Resolution) (wire.Transaction, error) {
	tid, err := parseID(id)
	if err != nil {
		return wire.Transaction{}, err
	}
	if len(r.Note) == 0 || len(r.Note) > txn.MaxMessageBytes {
		return wire.Transaction{}, reason.New(reason.InvalidField, "describe what you found and did",
			"note: %d bytes; 1 to %d are allowed", len(r.Note), txn.MaxMessageBytes)
	}
	token := shard.Token(d.tokens.Add(1))
	ev := &shard.Resolve{Token: token, ID: tid, Note: r.Note, AfterCommit: afterCommitChoices[r.AfterCommit], NoEffect: r.NoEffect}
	rep := d.home(tid).do(ctx, token, ev, &shard.Cancel{ID: tid})
	if r.NoEffect && rep.Err != nil && rep.Err.Code == reason.NotAHazard {
		rep.Err = cmp.Or(d.explainKeptKey(ctx, tid), rep.Err)
	}
	return d.result(&rep)
}

// explainKeptKey returns an error if a transaction keeps its idempotency key because it has moved to the history.
func (d *Driver) explainKeptKey(ctx context.Context, id txnid.ID) *reason.Error {
	if archived, _, _ := d.lookUp(ctx, id); archived == nil || !archived.HoldsKey {
		return nil
	}
	return reason.New(reason.NotAHazard, "submit work that is still missing under a new idempotency key",
		"transaction %s has moved to the history, so its idempotency key can no longer be freed", id)
}
