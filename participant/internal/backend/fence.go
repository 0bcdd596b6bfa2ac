package backend

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"strconv"

	"github.com/assent-tx/assent/participant/internal/protocol"
	"github.com/assent-tx/assent/participant/internal/store"
)

// storeOnce stores a value in a row of assent_watermark unless the row exists, and returns the stored value.
func (b *Backend) storeOnce(ctx context.Context, tx *sql.Tx, shards, shard int64, value string) (string, error) {
	if _, err := tx.ExecContext(ctx, b.Queries.InsertForgotten, shards, shard, value); err != nil {
		return "", err
	}
	return b.readStored(ctx, tx, shards, shard)
}

// readStored returns the value in a row of assent_watermark, or "" if there is no such row.
func (b *Backend) readStored(ctx context.Context, q store.Querier, shards, shard int64) (string, error) {
	var stored sql.NullString
	err := q.QueryRowContext(ctx, b.Queries.ReadForgotten, shards, shard, shard).Scan(&stored)
	return stored.String, err
}

// storeIdentity is FenceStore.InitIdentity for the database.
func (b *Backend) storeIdentity(ctx context.Context, proposed string) (stored string, err error) {
	err = b.DB.Transact(ctx, b.Bookkeeping, func(tx *sql.Tx) (_ bool, err error) {
		stored, err = b.storeOnce(ctx, tx, store.IdentityRow, 0, proposed)
		return true, err
	})
	return stored, err
}

// RaiseIncarnation is FenceStore.RaiseIncarnation for the database.
func (b *Backend) RaiseIncarnation(ctx context.Context, cluster, own string) (highest string, err error) {
	shard, _ := strconv.ParseInt(cluster[:min(len(cluster), 12)], 16, 64) // the caller has validated cluster
	err = b.DB.Transact(ctx, b.Bookkeeping, func(tx *sql.Tx) (_ bool, err error) {
		highest, err = b.storeOnce(ctx, tx, store.IncarnationRows, shard, own)
		if err == nil && highest < own {
			_, err = tx.ExecContext(ctx, b.Queries.RaiseForgotten, own, store.IncarnationRows, shard, own)
		}
		return true, err
	})
	return max(highest, own), err
}

// bind binds the database to cluster unless it is bound already, and rejects any other cluster.
func (b *Backend) bind(ctx context.Context, cluster string) error {
	return b.binding.Check(ctx, cluster, func(ctx context.Context, cluster string) (stored string, err error) {
		err = b.DB.Transact(ctx, b.Bookkeeping, func(tx *sql.Tx) (bool, error) {
			// On MySQL, the insert locks an existing row. It would wait for a serializable branch of a joint commit, which has
			// read that row, and whose recovery may in turn wait for this call.
			const read = `SELECT cluster FROM assent_cluster`
			if err := tx.QueryRowContext(ctx, read).Scan(&stored); !errors.Is(err, sql.ErrNoRows) {
				return true, err
			}
			if _, err := tx.ExecContext(ctx, b.Queries.InsertCluster, cluster); err != nil {
				return false, err
			}
			return true, tx.QueryRowContext(ctx, read).Scan(&stored)
		})
		return stored, err
	})
}

// BoundTo returns the cluster that the database is bound to, or "".
func (b *Backend) BoundTo(ctx context.Context) (cluster string, err error) {
	err = b.DB.OnServer(ctx, func(conn *sql.Conn) error {
		return conn.QueryRowContext(ctx, `SELECT cluster FROM assent_cluster`).Scan(&cluster)
	})
	if err != nil && !errors.Is(err, sql.ErrNoRows) {
		return "", fmt.Errorf("read which coordinator the database belongs to: %w", err)
	}
	return cluster, nil
}

// Serves reports whether the call is known to come from the cluster that the database is bound to.
func (b *Backend) Serves(cluster, transaction string) bool {
	return b.binding.Known(cluster) && protocol.ValidID(transaction)
}
