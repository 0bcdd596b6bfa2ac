package backend

import (
	"context"
	"database/sql"
	"errors"
	"fmt"

	"github.com/assent-tx/assent/participant/internal/fence"
	"github.com/assent-tx/assent/participant/internal/protocol"
	"github.com/assent-tx/assent/participant/internal/store"
)

const (
	forgetBatchRows = 500    // rows deleted per local transaction
	forgetScanRows  = 10_000 // rows scanned per query, outside a transaction
)

// IsForgotten reports whether the transaction is below the watermark that this process has received,
// or that any process has stored in the database. The caller must have looked for the row first.
func (b *Backend) IsForgotten(ctx context.Context, tx *sql.Tx, c *Call) (bool, error) {
	query, args := b.Queries.ReadForgotten, []any{int64(c.Home.Shards), int64(c.Home.Shard), b.Scope(c)}
	switch {
	case b.Forget.Covers(c.Home, c.Transaction):
		return true, nil
	case b.Actions:
		query, args = b.Queries.ReadForgottenAction, []any{b.FirstScope, int64(protocol.RandA(c.Transaction))}
	case c.Home.Shards == 0 && b.Dialect.ShortInsertWait:
		args = []any{noShard, noShard, noShard} // the statement must still run to reset the insert's short lock timeout
	case c.Home.Shards == 0:
		return false, nil
	}
	watermark, err := b.ReadWatermark(ctx, tx, query, args)
	if err != nil {
		return false, fmt.Errorf("read watermark: %w", err)
	}
	return c.Transaction < watermark.String, nil
}

// mark is a row of assent_watermark.
type mark struct {
	shards, shard int64
	below         string
}

// DeleteForgotten raises the shard's watermark and deletes the rows below it. The range below from was
// cleaned earlier and is not scanned again, so the rows that remain there (of other shards, and of
// services that forget later) cost nothing. Every step has a timeout, so that a held lock or a missing
// standby cannot block it forever.
func (b *Backend) DeleteForgotten(ctx context.Context, h protocol.Home, from, below string) error {
	background := b.Bookkeeping
	background.Background = true
	step := func(f func(ctx context.Context, tx *sql.Tx) error) error {
		ctx, cancel := context.WithTimeout(ctx, b.CallTimeout)
		defer cancel()
		return b.DB.Transact(ctx, background, func(tx *sql.Tx) (bool, error) {
			if err := b.checkRun(ctx, tx); err != nil { // in every step, since the server may change between two
				return false, err
			}
			return true, f(ctx, tx)
		})
	}
	place, old := b.ShardScope(h), int64(h.Shard)
	err := step(func(ctx context.Context, tx *sql.Tx) error {
		if from == fence.UnknownProgress {
			gone, err := b.readStored(ctx, tx, store.ProgressRows, place)
			if err != nil {
				return err
			}
			from = gone
		}
		marks := []mark{{int64(h.Shards), place, below}, {store.ProgressRows, place, from}}
		var alone bool // no other service stores its outcomes in the database
		switch err := tx.QueryRowContext(ctx, b.Queries.Services, store.ServiceRows).Scan(&alone); {
		case err != nil:
			return err
		case b.Actions: // older versions have no actions, so their scopes are numbered by shard
		case alone: // older versions use one watermark for all services, and their rows name no service
			marks = append(marks, mark{int64(h.Shards), old, below})
		default:
			old = noShard
		}
		return b.raise(ctx, tx, marks)
	})
	if err != nil {
		return fmt.Errorf("raise watermark: %w", err)
	}
	for from < below {
		first, to, err := b.findForgotten(ctx, from, below, place, h.Shards, old)
		if err != nil {
			return fmt.Errorf("look for rows to delete: %w", err)
		}
		if first != "" {
			err = step(func(ctx context.Context, tx *sql.Tx) (err error) {
				if to, err = b.page(ctx, tx, first, below, forgetBatchRows); err != nil {
					return err
				}
				return b.Remove(ctx, tx, b.forgettable(first, to, below, place, h.Shards, old))
			})
		}
		if err != nil {
			return fmt.Errorf("delete rows: %w", err)
		}
		from = to
	}
	return nil
}

// raise stores the marks, but lowers none.
func (b *Backend) raise(ctx context.Context, tx *sql.Tx, marks []mark) error {
	for _, m := range marks {
		if _, err := tx.ExecContext(ctx, b.Queries.InsertForgotten, m.shards, m.shard, m.below); err != nil {
			return err
		}
		if _, err := tx.ExecContext(ctx, b.Queries.RaiseForgotten, m.below, m.shards, m.shard, m.below); err != nil {
			return err
		}
	}
	return nil
}

// forgettable returns the arguments of the condition forgotten. Rows whose scope is independent of the
// shard count, those of older versions and of actions, are matched by range.
func (b *Backend) forgettable(from, to, below string, place int64, shards uint32, shard int64) []any {
	first := int64(0)
	if b.Actions {
		first = b.FirstScope
	}
	return []any{from, to, below, place, first, first + protocol.MaxShards - 1, shards, shard}
}

// findForgotten scans a batch of rows starting at from. first is the transaction of the first row to
// delete, or empty, and to is where the scan ended. It writes nothing, so it blocks no call.
func (b *Backend) findForgotten(ctx context.Context, from, below string, place int64, shards uint32, old int64) (first, to string, err error) {
	ctx, cancel := context.WithTimeout(ctx, b.CallTimeout)
	defer cancel()
	err = b.DB.OnPrimary(ctx, func(conn *sql.Conn) (err error) {
		if to, err = b.page(ctx, conn, from, below, forgetScanRows); err != nil {
			return err
		}
		err = conn.QueryRowContext(ctx, b.Queries.Find, b.forgettable(from, to, below, place, shards, old)...).Scan(&first)
		if errors.Is(err, sql.ErrNoRows) {
			first, err = "", nil
		}
		return err
	})
	return first, to, err
}

// page returns the transaction that is the given number of rows past from, or below if there are fewer.
func (b *Backend) page(ctx context.Context, q store.Querier, from, below string, rows int) (to string, err error) {
	err = q.QueryRowContext(ctx, b.Queries.Page, from, below, rows-1).Scan(&to)
	if errors.Is(err, sql.ErrNoRows) {
		return below, nil
	}
	return to, err
}
