package mysql

import (
	"context"
	"database/sql"
	"time"

	"github.com/assent-tx/assent/internal/protocol/outcome"
	"github.com/assent-tx/assent/internal/sdk/routine"
	"github.com/assent-tx/assent/participant/internal/backend"
	"github.com/assent-tx/assent/participant/internal/store"
)

// A ROLLBACK in the work, or a deadlock that it ignores, erases the unfinished row. If the work then writes and commits,
// nothing would keep it from running again. So a Tx that is about to roll back compares its session's count of commits with
// the count before the work. If the count has risen, the Tx writes the unfinished row again. Work that has only rolled back,
// as after an ordinary deadlock, leaves no row, and may be retried.
//
// The row is unlocked in between, and only the session knows the count. So a lost connection still lets such work run again.

var _ backend.CommitWatcher = driver{}

// commitWatch is the state of backend.CommitWatcher in a Tx.
type commitWatch struct {
	before  int64
	rewrite func(context.Context) error
}

// BeginWork watches the work for commits only beside a procedure, because reading the count costs a statement.
func (d driver) BeginWork(ctx context.Context, tx *sql.Tx, c *backend.Call) error {
	if d.B.IsAgent || !d.B.Dialect.MayEndTxEarly || c.Kind == outcome.Execute {
		return nil
	}
	if found, err := d.server.mayCatchErrors(ctx); err != nil || !found {
		return err
	}
	return d.WatchCommits(ctx, tx, func(ctx context.Context) error { return d.rewriteRow(ctx, tx, c) })
}

func (d driver) WatchCommits(ctx context.Context, tx *sql.Tx, rewrite func(context.Context) error) error {
	t, err := d.server.txOf(tx)
	if err != nil {
		return err
	}
	before, err := routine.Commits.Count(ctx, tx)
	if err == nil {
		t.watch = &commitWatch{before, rewrite}
	}
	return err
}

func (d driver) RestoreRow(ctx context.Context, tx *sql.Tx) {
	if t, err := d.server.txOf(tx); err == nil {
		t.restoreRow(ctx)
	}
}

// rewriteRow overwrites the row of a call that has run meanwhile, because that call knew nothing of this work's writes.
func (d driver) rewriteRow(ctx context.Context, tx *sql.Tx, c *backend.Call) error {
	if c.FirstStep().Work { // the call had inserted the row
		args, err := d.B.InsertArgs(c, d.B.FirstRow(c))
		if err != nil {
			return err
		}
		if claim, err := d.Insert(ctx, tx, args); err != nil || claim.Inserted {
			return err
		}
	}
	_, err := tx.ExecContext(ctx, `UPDATE `+d.B.Table+` SET state = ?, session = @assent_session, updated_ms = ?`+ofBranch,
		store.UnfinishedState(c.Kind), time.Now().UnixMilli(), c.Transaction, c.Branch)
	return err
}

// restoreRow ends the watch, even if ctx has ended. If the work has committed, it rolls back the rest, and commits the row.
func (t *Tx) restoreRow(ctx context.Context) {
	watch := t.watch
	if watch == nil || t.state != txActive {
		return
	}
	t.watch = nil
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), t.server.callTimeout)
	defer cancel()
	after, err := routine.Commits.Count(ctx, t.SQL)
	if err != nil || after == watch.before { // most work that loses its connection has committed nothing
		return
	}
	if err = t.rollback(ctx); err == nil {
		err = watch.rewrite(ctx)
	}
	if err == nil {
		err = t.exec(ctx, "COMMIT")
	}
	if err != nil {
		t.server.Log.Error("cannot record that work has committed the local transaction itself, so it may run again", "error", err)
	}
}
