package driver

import (
	"context"

	"github.com/assent-tx/assent/internal/core/shard"
	"github.com/assent-tx/assent/internal/core/txn"
	"github.com/assent-tx/assent/internal/protocol/reason"
	"github.com/assent-tx/assent/internal/protocol/txnid"
	"github.com/assent-tx/assent/internal/protocol/wire"
)

// Releases up to 0.14.0 derived a key from the Idempotency-Key header (wire.Submission.DerivedKey). No transaction begins
// with such a key after the LEVEL record of txn.LevelHeaderKeys. So every replica that has applied that record knows all
// holders that a derived key can have, and a lookup needs no round through the log.

// detailNoDerivedKeys marks the NOT_FOUND of a shard that has never had a derived key.
const detailNoDerivedKeys = "no_derived_keys"

// DerivedKeyUnused returns the response to a submission whose derived key is free.
func DerivedKeyUnused() *reason.Error {
	return reason.New(reason.NotFound, "submit with the header as the key", "no write holds the derived idempotency key")
}

// RulesOutDerivedKeys reports whether err, the response to a submission with a derived key, shows that all derived keys of
// its shard are free for good.
func RulesOutDerivedKeys(err error) bool {
	return err != nil && wire.ReasonOf(err).Details[detailNoDerivedKeys] != ""
}

// rejectDerived takes the place of a submission with a derived key, at the leader. It returns NOT_FOUND if the key is free,
// and IDEMPOTENCY_KEY_IN_USE if the key may have a holder.
func (d *Driver) rejectDerived(ctx context.Context, id txnid.ID, lookup shard.KeyLookup) (rejected *reason.Error) {
	r := d.home(id)
	if err := r.run(ctx, func(sh *shard.Shard) {
		switch {
		case !sh.Leading():
			rejected = shard.NotLeader(r.idx)
		case !sh.KeyIsFree(id, wire.CallerOf(ctx).Name, lookup):
			rejected = reason.New(reason.IdempotencyKeyInUse, "retry the same request", "another transaction may have this idempotency key")
		default:
			rejected = DerivedKeyUnused()
			if !sh.State().MayHaveKeysBeforePromise() {
				rejected.Details = map[string]string{detailNoDerivedKeys: "true"}
			}
		}
	}); err != nil {
		return asReason(err)
	}
	return rejected
}

// DerivedKeyIsFree reports whether this node's replica, which need not lead, shows that a submission's derived key is
// free. It demands what a leader demands of a new key. If the result is false, only the leader can tell.
func (d *Driver) DerivedKeyIsFree(ctx context.Context, s *wire.Submission) (free bool) {
	id, err := parseID(s.ID)
	if err != nil || d.cfg.History == nil {
		return false
	}
	found, findErr := d.findKey(ctx, &keyedRequest{id: id, key: s.IdempotencyKey, shared: s.SharedKey})
	if findErr != nil || found.Holder != nil || found.Blocked.Why != "" || d.cfg.History.HasDroppedKeys(id.Shard(d.cfg.Shards)) {
		return false
	}
	_ = d.home(id).run(ctx, func(sh *shard.Shard) { // after an error, free stays false
		st := sh.State()
		free = st.Level() >= txn.LevelHeaderKeys && st.KeyHolder(wire.CallerOf(ctx).Name, s.IdempotencyKey) == nil &&
			st.LastForgotten() <= found.Through // otherwise a holder may be on its way to the archive
	})
	return free
}
