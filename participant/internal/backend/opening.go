package backend

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"time"

	"github.com/assent-tx/assent/internal/sdk/agentlink"
	"github.com/assent-tx/assent/participant/internal/localtx"
)

// Nearly every prepare and first execute finds a branch without a row. The PostgreSQL agent therefore does not wait for its
// claim, but sends it with the work:
//
//	BEGIN, the opening, the work
//
// The opening fails unless the branch may run its work, so the server skips the work of a duplicate, of a branch with a
// tombstone and of a forgotten transaction. The caller then starts over with an ordinary claim, which finds the cause.

// Opener is a Driver that can claim a branch's row with commands that fail unless the branch is new.
type Opener interface {
	// OpeningCommands also do the work of localtx.Policy.Configure. Once all have succeeded, they call opened.
	OpeningCommands(c *Call, level sql.IsolationLevel, idle time.Duration, opened func(Claim)) []agentlink.Command
}

// ErrNotOpened means that an Opening has failed. The caller must roll back, and use an ordinary claim.
var ErrNotOpened = errors.New("the branch may not be new")

// Opening is the claim of a local transaction that does not wait for it.
type Opening struct {
	Policy localtx.Policy // for that transaction

	b     *Backend
	claim Claim // of the latest attempt; Inserted is false until the server has responded
}

// NewOpening returns nil if the call must wait for its claim.
func (b *Backend) NewOpening(c *Call) *Opening {
	d, ok := b.Driver.(Opener)
	if !ok || b.Enqueue == nil || c.Reserves || c.Home.Shards == 0 || !c.FirstStep().Work || b.Forget.Covers(c.Home, c.Transaction) {
		return nil
	}
	o := &Opening{Policy: b.WorkPolicy(c), b: b}
	o.Policy.QueuesBegin = true
	o.Policy.Configure = func(ctx context.Context, tx *sql.Tx, idle time.Duration) error {
		o.claim = Claim{}
		return b.Enqueue(ctx, tx, d.OpeningCommands(c, o.Policy.Options.Isolation, idle, func(claim Claim) { o.claim = claim })...)
	}
	return o
}

// Claim must follow the work, whose outcome counts only if Claim succeeds. It sends the opening if the work has not done so.
func (o *Opening) Claim(ctx context.Context, tx *sql.Tx) (Claim, error) {
	if o.claim.Inserted {
		return o.claim, nil
	}
	_, err := o.b.Pipeline(ctx, tx)
	if !o.claim.Inserted {
		return Claim{}, fmt.Errorf("%w: %v", ErrNotOpened, err) //nolint:errorlint // the cause must not count as a vote or a conflict
	}
	return o.claim, nil
}

// ExecSoon runs a statement before the next one of tx. In the agent, the two share a round trip; see agentlink.Enqueue.
func (b *Backend) ExecSoon(ctx context.Context, tx *sql.Tx, statement string) error {
	if b.Enqueue != nil {
		return b.Enqueue(ctx, tx, agentlink.Command{Statement: agentlink.Statement{SQL: statement}})
	}
	_, err := tx.ExecContext(ctx, statement)
	return err
}
