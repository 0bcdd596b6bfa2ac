package backend

import (
	"context"
	"database/sql"
	"errors"
	"fmt"

	"github.com/assent-tx/assent/internal/protocol/outcome"
	"github.com/assent-tx/assent/participant/internal/protocol"
	"github.com/assent-tx/assent/participant/internal/store"
)

// A call writes its outcome row before it runs the service's work. Outside an XA transaction, MySQL lets that work commit the
// row early, as a procedure with START TRANSACTION does. The row then says "done", whatever happens next:
//
//	the work then      the row
//	succeeds           stays
//	refuses            is corrected
//	fails otherwise    stays, because the work may have committed, and must not run twice; the call logs an error
//
// An early commit also unlocks the row. So other calls must not act on a row while the call that wrote it is still running.

// EarlyCommitter is a Driver whose database may be unable to keep the service's work from committing.
type EarlyCommitter interface {
	// HasCommitted reports whether the row that tx wrote is committed. It works even if tx has lost its connection.
	HasCommitted(ctx context.Context, tx *sql.Tx, key protocol.BranchKey) (bool, error)
	// Correct rolls back the rest of tx, and then commits the row that c's refusal would normally have left.
	Correct(ctx context.Context, tx *sql.Tx, c *Call) error
	// IsBeingWritten reports whether another call has written the row, and is still running.
	IsBeingWritten(ctx context.Context, q store.Querier, key protocol.BranchKey) (bool, error)
}

// UncertainOutcome is the log message for work that has failed after an early commit.
const UncertainOutcome = "the service's work has failed after committing the local transaction itself: " +
	"it counts as done and is not run again, but its outcome is uncertain; check the data"

var (
	errPanicked = errors.New("the work has panicked")
	// errBeingWritten makes the local transaction retry.
	errBeingWritten = fmt.Errorf("%w: an earlier call is still working on it", store.ErrRaced)
)

func (b *Backend) earlyCommitter() (EarlyCommitter, bool) {
	d, ok := b.Driver.(EarlyCommitter)
	return d, ok && b.Dialect.MayEndTxEarly
}

// WatchWork runs the work of a call whose row tx has written, and deals with an early commit if the work fails.
func (b *Backend) WatchWork(ctx context.Context, tx *sql.Tx, c *Call, work func() error) error {
	d, ok := b.earlyCommitter()
	if !ok {
		return work()
	}
	failure := errPanicked
	defer func() {
		if failure != nil {
			b.afterFailure(ctx, d, tx, c, failure)
		}
	}()
	failure = work()
	return failure
}

func (b *Backend) afterFailure(ctx context.Context, d EarlyCommitter, tx *sql.Tx, c *Call, failure error) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), b.CallTimeout)
	defer cancel()
	committed, err := d.HasCommitted(ctx, tx, c.BranchKey)
	if err == nil && !committed {
		return
	}
	log := b.Log.With("transaction", c.Transaction, "branch", c.Branch, "call", string(c.Kind))
	no, refused := b.RefusalIn(failure)
	switch {
	case err != nil:
		log.Warn("cannot tell whether failed work has committed the local transaction itself, and so counts as done", "error", err)
	case !refused:
		log.Error(UncertainOutcome)
	case d.Correct(ctx, tx, c.WithVerdict(no)) != nil:
		log.Error(UncertainOutcome, "refused", true)
	default:
		log.Warn("the service's work has refused after committing the local transaction itself: its committed writes stay")
	}
}

// checkWritten returns errBeingWritten if the branch's row may still be corrected.
func (b *Backend) checkWritten(ctx context.Context, q store.Querier, c *Call) error {
	d, ok := b.earlyCommitter()
	if !ok {
		return nil
	}
	running, err := d.IsBeingWritten(ctx, q, c.BranchKey)
	if err == nil && running {
		return errBeingWritten
	}
	return err
}

// readFinalRow reads the branch's row without a lock. It returns store.ErrRaced if the row may still be corrected.
func (b *Backend) readFinalRow(ctx context.Context, q store.Querier, c *Call) (*store.Row, error) {
	r, err := store.ReadRow(ctx, q, b.Queries.Read, c.BranchKey)
	if _, mayChange := b.earlyCommitter(); err != nil || !mayChange || r.State == outcome.None {
		return r, err
	}
	if err := b.checkWritten(ctx, q, c); err != nil {
		return nil, err
	}
	again, err := store.ReadRow(ctx, q, b.Queries.Read, c.BranchKey)
	if err == nil && again.State != r.State { // the check may have been about another version of the row
		return nil, store.ErrRaced
	}
	return again, err
}
