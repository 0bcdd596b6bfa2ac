package sqlagent

import (
	"context"
	"database/sql"
	"sync/atomic"
)

// Suppose that a transfer finds the payer's row locked. If the transfer waited for that row while it had all its key
// locks, it would also stop every payment to the payee. So when a call with several operations has met a locked row,
// the call first waits for the row in a rehearsal, which takes no key locks.

type rowWaitKey struct{}

// withRowWait flags the context of a call that must first wait for its rows in a rehearsal.
func withRowWait(ctx context.Context) context.Context {
	return context.WithValue(ctx, rowWaitKey{}, new(atomic.Bool))
}

// awaitRows rehearses steps if ctx comes from withRowWait. Only the call's first attempt rehearses: the rehearsal locks
// rows out of order, so repeated rehearsals could lose one deadlock after another.
func (r *Reservations) awaitRows(ctx context.Context, tx *sql.Tx, steps []Step) error {
	waited, marked := ctx.Value(rowWaitKey{}).(*atomic.Bool)
	if !marked || waited.Swap(true) {
		return nil
	}
	_, err := r.engine.RunAlone(ctx, tx, nil, rehearse(steps))
	return err
}
