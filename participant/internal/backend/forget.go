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

// DeleteForgotten is the fence.RemoveFunc of the backend's table.
func (b *Backend) DeleteForgotten(ctx context.Context, h protocol.Home, from string, w fence.Watermark) (string, error) {
	rows := &forgottenRows{Backend: b, home: h, below: w.Below}
	round := deletion{
		Backend: b, below: w.Below, progress: b.ShardScope(h), page: b.Queries.Page,
		watermarks: rows.watermarks, first: rows.first, remove: rows.remove,
	}
	return round.run(ctx, from)
}

// forgottenRows are the outcome rows that one round may delete.
type forgottenRows struct {
	*Backend
	home    protocol.Home
	below   string
	byRange int64 // the shard of the rows that args matches by range, or noShard; set by watermarks
}

func (r *forgottenRows) watermarks(ctx context.Context, tx *sql.Tx) ([]mark, error) {
	shards := int64(r.home.Shards)
	marks := []mark{{shards, r.ShardScope(r.home), r.below}}
	r.byRange = int64(r.home.Shard)
	var alone bool // no other service stores its outcomes in the database
	switch err := tx.QueryRowContext(ctx, r.Queries.Services, store.ServiceRows).Scan(&alone); {
	case err != nil:
		return nil, err
	case r.Actions: // older versions have no actions, so their scopes are numbered by shard
	case alone: // older versions use one watermark for all services, and their rows name no service
		marks = append(marks, mark{shards, r.byRange, r.below})
	default:
		r.byRange = noShard
	}
	return marks, nil
}

// args returns the arguments of store.ForgottenCondition. The rows of older versions and the rows of actions have
// scopes that do not depend on the shard count. Those rows are matched by a range of scopes.
func (r *forgottenRows) args(from, to string) []any {
	first := int64(0)
	if r.Actions {
		first = r.FirstScope
	}
	return []any{from, to, r.below, r.ShardScope(r.home), first, first + protocol.MaxShards - 1, r.home.Shards, r.byRange}
}

func (r *forgottenRows) first(ctx context.Context, q store.Querier, from, to string) (id string, err error) {
	if err = q.QueryRowContext(ctx, r.Queries.Find, r.args(from, to)...).Scan(&id); errors.Is(err, sql.ErrNoRows) {
		return "", nil
	}
	return id, err
}

func (r *forgottenRows) remove(ctx context.Context, tx *sql.Tx, from, to string) error {
	return r.Remove(ctx, tx, r.args(from, to))
}
