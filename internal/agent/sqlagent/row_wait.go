package sqlagent

import (
	"context"
	"database/sql"
	"sync/atomic"
)

// A transfer that waited for the payer's row with all its key locks would stop every payment to its payee. So a call
// of several operations that has met a locked row first waits for it in a rehearsal, without key locks.

type rowWaitKey struct{}

// withRowWait marks the context of such a call.
func withRowWait(ctx context.Context) context.Context {
	return context.WithValue(ctx, rowWaitKey{}, new(atomic.Bool))
}

// awaitRows rehearses steps if ctx is marked. It does so only in the call's first attempt, because it takes locks out of
// order, and could lose one deadlock after another.
func (r *Reservations) awaitRows(ctx context.Context, tx *sql.Tx, steps []Step) error {
	waited, marked := ctx.Value(rowWaitKey{}).(*atomic.Bool)
	if !marked || waited.Swap(true) {
		return nil
	}
	_, err := r.engine.RunAlone(ctx, tx, nil, rehearse(steps))
	return err
}
