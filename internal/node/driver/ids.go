package driver

import (
	"context"
	"crypto/rand"
	"errors"
	"strconv"
	"sync/atomic"
	"time"

	"github.com/assent-tx/assent/internal/core/shard"
	"github.com/assent-tx/assent/internal/fault/failpoint"
	"github.com/assent-tx/assent/internal/protocol/reason"
	"github.com/assent-tx/assent/internal/protocol/txnid"
	"github.com/assent-tx/assent/internal/protocol/wire"
)

// This file assigns ids to requests that have none. The node that receives a request assigns the id before it forwards
// the request, so that forwarding it again cannot begin a second transaction.
//
// A shard validates an id's timestamp against its leader's clock and its log's time. This node's clock
// may differ, so ids generated here are adjusted by the offset last learned from their home shard.

// clockOffsets holds, per shard, how far the shard's time is ahead of this node's clock, in milliseconds.
type clockOffsets []atomic.Int64

// maxRedated limits the ids generated for one request. Several may be needed, because the home shard's
// leader can change between attempts.
const maxRedated = 3

// SubmitWithNewID calls submit with a new id. The id is chosen so that the transaction's home shard is the shard of its
// idempotency key or, without an idempotency key, the shard of its first lock key.
func (d *Driver) SubmitWithNewID(
	ctx context.Context, s wire.Submission, submit func(context.Context, wire.Submission) (wire.Transaction, error),
) (wire.Transaction, error) {
	home := NewID()
	switch {
	case s.IdempotencyKey != "":
		home = home.ForKey(s.IdempotencyKey)
	case len(s.Operations) > 0:
		home = d.nearby(home, &s.Operations[0])
	}
	return d.withNewID(home, s.IdempotencyKey, func(id string) (wire.Transaction, error) {
		s.ID = id
		return submit(ctx, s)
	})
}

// BeginWithNewID calls begin with a new id. The id is chosen so that the transaction's home shard is the shard of its
// idempotency key. Without a key, a retry gets the home shard of the transaction b.RetryOf. The retry inherits that
// transaction's age for lock conflicts, and only that shard knows the age.
func (d *Driver) BeginWithNewID(
	ctx context.Context, b wire.BeginRequest, begin func(context.Context, wire.BeginRequest) (wire.Transaction, error),
) (wire.Transaction, error) {
	home := NewID()
	switch {
	case b.IdempotencyKey != "":
		home = home.ForKey(b.IdempotencyKey)
	case b.RetryOf != "":
		first, err := parseID(b.RetryOf)
		if err != nil {
			return wire.Transaction{}, err
		}
		home = home.WithHomeOf(first)
	}
	return d.withNewID(home, b.IdempotencyKey, func(id string) (wire.Transaction, error) {
		b.ID = id
		return begin(ctx, b)
	})
}

// withNewID runs a request with a new id, after adjusting the id's timestamp to the clock of its home shard. If the
// shard rejects the timestamp as too old or too new, the request had no effect. It is then repeated with another id,
// based on the shard's time in the rejection. (If an earlier attempt may have taken effect, the error is
// OUTCOME_UNKNOWN instead, and the request is not repeated.)
func (d *Driver) withNewID(id txnid.ID, idempotencyKey string, do func(id string) (wire.Transaction, error)) (wire.Transaction, error) {
	ahead := &d.clockOffsets[id.Shard(d.cfg.Shards)]
	for made := 1; ; made++ {
		sent := id.WithTimestamp(uint64(max(0, int64(id.UnixMs())+ahead.Load()))).String()
		t, err := do(sent)
		if unknown := wire.UnknownOutcomeOf(sent, err); unknown != nil {
			adviseRetry(unknown, sent, idempotencyKey != "")
			return t, unknown
		}
		shardMs, rejected := rejectedAt(err)
		if !rejected || made == maxRedated {
			return t, err
		}
		id = NewID().WithHomeOf(id)
		ahead.Store(shardMs - int64(id.UnixMs()))
	}
}

// adviseRetry corrects the advice in the unknown outcome of a request whose id this node has generated. The rest of the
// node sees only requests with ids, and so advises a plain retry, or a lookup by id.
func adviseRetry(unknown *reason.Error, id string, hasKey bool) {
	if hasKey { // an earlier attempt may have committed under another id, so a lookup of this id would mislead
		unknown.Hint = "retry the same request unchanged: its idempotency key commits only once; the id names only this attempt"
		return
	}
	// A plain retry would get a new id, and run a second time. HTTP libraries retry by themselves if there is a retry delay.
	unknown.Hint = `resend the request with "id":"` + id + `"; without that id, it can run twice`
	unknown.RetryAfterMs = 0
}

// rejectedAt returns the shard's time from the rejection of an id's timestamp. ok is false for any other result.
func rejectedAt(err error) (ms int64, ok bool) {
	rejection, ok := errors.AsType[*reason.Error](err)
	if !ok || rejection.Code != reason.IDExpired && rejection.Code != reason.IDFromFuture {
		return 0, false
	}
	ms, err = strconv.ParseInt(rejection.Details[shard.TimeDetail], 10, 64)
	return ms, err == nil
}

// NewID generates a UUIDv7 with the current time.
func NewID() txnid.ID { return NewIDAt(time.Now().Add(failpoint.ClockAhead())) }

// NewIDAt generates a UUIDv7 with the timestamp t.
func NewIDAt(t time.Time) txnid.ID {
	var random [10]byte
	_, _ = rand.Read(random[:]) // never returns an error; it crashes the process instead
	return txnid.New(uint64(t.UnixMilli()), random)
}
