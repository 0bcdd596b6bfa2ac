package driver

import (
	"context"
	"time"

	"github.com/assent-tx/assent/internal/core/shard"
	"github.com/assent-tx/assent/internal/protocol/wire"
)

// RetryBranch ends the backoff of one branch and waits for the attempt. If the wait ends first,
// the attempt goes on and the result says that there is no response yet.
func (d *Driver) RetryBranch(ctx context.Context, id, branch string) (wire.RetryResult, error) {
	return d.retryBranch(ctx, id, branch, false)
}

// RepublishMessage is like RetryBranch for a message. It also instructs the receiver to accept the message even if the
// receiver can no longer tell whether it is a duplicate.
func (d *Driver) RepublishMessage(ctx context.Context, id, branch string) (wire.RetryResult, error) {
	return d.retryBranch(ctx, id, branch, true)
}

func (d *Driver) retryBranch(ctx context.Context, id, branch string, republish bool) (wire.RetryResult, error) {
	tid, err := parseID(id)
	if err != nil {
		return wire.RetryResult{}, err
	}
	number, err := parseBranch(branch)
	if err != nil {
		return wire.RetryResult{}, err
	}
	wait := maxWakeWait
	if end, ok := ctx.Deadline(); ok {
		wait = min(wait, time.Until(end)/2) // leave time to read the transaction and respond
	}
	attempt, cancel := context.WithTimeout(ctx, wait)
	defer cancel()
	token := shard.Token(d.tokens.Add(1))
	rep := d.home(tid).do(attempt, token, &shard.RetryBranch{Token: token, ID: tid, Branch: uint32(number - 1), Republish: republish},
		&shard.Cancel{ID: tid})
	if rep.Err != nil {
		return wire.RetryResult{}, rep.Err
	}
	t, err := d.get(ctx, tid, false)
	w := rep.WakeResult
	return wire.RetryResult{Transaction: t, Called: w.Called, Responded: w.Responded, Error: w.Error}, err
}
