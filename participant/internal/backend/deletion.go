package backend

import (
	"context"
	"database/sql"
	"errors"
	"fmt"

	"github.com/assent-tx/assent/participant/internal/fence"
	"github.com/assent-tx/assent/participant/internal/store"
)

const (
	forgetBatchRows = 500    // rows deleted per local transaction
	forgetScanRows  = 10_000 // rows scanned per query, without a lock
)

// mark is a row of assent_watermark.
type mark struct {
	shards, shard int64
	below         string
}

// deletion is one round of deleting a shard's forgotten rows from one table. The round walks the primary key in pages
// and stores its progress. The rows that stay, such as the rows of other shards and services, are therefore read only
// once. Every step has a timeout, so that a lock or a missing standby cannot block the round forever.
type deletion struct {
	*Backend
	below    string
	progress int64  // the scope of the row in store.ProgressRows that stores the progress
	page     string // a form of Queries.Page

	watermarks func(ctx context.Context, tx *sql.Tx) ([]mark, error)
	// first returns the lowest id to delete, or "". In both first and remove, the range includes from and to.
	first  func(ctx context.Context, q store.Querier, from, to string) (string, error)
	remove func(ctx context.Context, tx *sql.Tx, from, to string) error
}

// run is a fence.RemoveFunc.
func (d *deletion) run(ctx context.Context, from string) (reached string, err error) {
	if reached, err = d.begin(ctx, from); err != nil {
		return from, fmt.Errorf("raise watermark: %w", err)
	}
	for reached < d.below {
		if reached, err = d.deletePage(ctx, reached); err != nil {
			return reached, err
		}
		if reached == d.below {
			break // the next round stores this progress, which saves a transaction
		}
		if err := d.step(ctx, func(ctx context.Context, tx *sql.Tx) error { return d.storeProgress(ctx, tx, reached) }); err != nil {
			return reached, fmt.Errorf("store the progress: %w", err)
		}
	}
	return reached, nil
}

// begin raises the watermarks, and returns the id at which the round starts.
func (d *deletion) begin(ctx context.Context, from string) (start string, err error) {
	err = d.step(ctx, func(ctx context.Context, tx *sql.Tx) error {
		marks, err := d.watermarks(ctx, tx)
		if err != nil {
			return err
		}
		// RaiseForgotten makes transactions with older snapshots fail. Once is enough, so any further
		// watermarks use RaiseQuietly.
		query := d.Queries.RaiseForgotten
		for _, m := range marks {
			if err := d.raise(ctx, tx, query, m); err != nil {
				return err
			}
			query = d.Queries.RaiseQuietly
		}
		if from == fence.UnknownProgress {
			start, err = d.readStored(ctx, tx, store.ProgressRows, d.progress)
			return err
		}
		start = from
		return d.storeProgress(ctx, tx, from)
	})
	return start, err
}

func (d *deletion) storeProgress(ctx context.Context, tx *sql.Tx, reached string) error {
	return d.raise(ctx, tx, d.Queries.RaiseQuietly, mark{store.ProgressRows, d.progress, reached})
}

// raise stores m in assent_watermark, unless the stored value is already higher.
func (d *deletion) raise(ctx context.Context, tx *sql.Tx, query string, m mark) error {
	if _, err := tx.ExecContext(ctx, d.Queries.InsertForgotten, m.shards, m.shard, m.below); err != nil {
		return err
	}
	_, err := tx.ExecContext(ctx, query, m.below, m.shards, m.shard, m.below)
	return err
}

// deletePage scans up to forgetScanRows rows, and deletes the forgotten rows among them, about forgetBatchRows in each
// local transaction. It returns the id up to which rows have been deleted.
func (d *deletion) deletePage(ctx context.Context, from string) (reached string, err error) {
	var first, end string
	scanCtx, cancel := context.WithTimeout(ctx, d.CallTimeout)
	defer cancel()
	err = d.scan(scanCtx, func(q store.Querier) (err error) {
		if end, err = d.skip(scanCtx, q, from, d.below, forgetScanRows); err == nil {
			first, err = d.first(scanCtx, q, from, end)
		}
		return err
	})
	switch {
	case err != nil:
		return from, fmt.Errorf("look for rows to delete: %w", err)
	case first == "":
		return end, nil
	}
	for reached = first; ; {
		var to string
		err := d.step(ctx, func(ctx context.Context, tx *sql.Tx) (err error) {
			if to, err = d.skip(ctx, tx, reached, end, forgetBatchRows); err != nil {
				return err
			}
			return d.remove(ctx, tx, reached, to)
		})
		if err != nil {
			return reached, fmt.Errorf("delete rows: %w", err)
		}
		if reached = to; reached == end {
			return end, nil
		}
	}
}

// skip returns the id that is the given number of rows past from, or end if there are fewer.
func (d *deletion) skip(ctx context.Context, q store.Querier, from, end string, rows int) (to string, err error) {
	err = q.QueryRowContext(ctx, d.page, from, end, rows-1).Scan(&to)
	if errors.Is(err, sql.ErrNoRows) {
		return end, nil
	}
	return to, err
}

// step runs one local transaction of the deletion.
func (d *deletion) step(ctx context.Context, f func(context.Context, *sql.Tx) error) error {
	ctx, cancel := context.WithTimeout(ctx, d.CallTimeout)
	defer cancel()
	background := d.Bookkeeping
	background.Background = true
	return d.DB.Transact(ctx, background, func(tx *sql.Tx) (bool, error) {
		if err := d.checkRun(ctx, tx); err != nil { // in every step, since the server may change between steps
			return false, err
		}
		if err := d.preferIndexes(ctx, tx); err != nil {
			return false, err
		}
		return true, f(ctx, tx)
	})
}
