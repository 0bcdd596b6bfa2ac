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

// storeIdentity is FenceStore.InitIdentity for the database.
func (b *Backend) storeIdentity(ctx context.Context, proposed string) (string, error) {
	var stored sql.NullString
	err := b.DB.Transact(ctx, b.Bookkeeping, func(tx *sql.Tx) (bool, error) {
		if _, err := tx.ExecContext(ctx, b.Queries.InsertForgotten, store.IdentityRow, 0, proposed); err != nil {
			return false, err
		}
		return true, tx.QueryRowContext(ctx, b.Queries.ReadForgotten, store.IdentityRow, 0, 0).Scan(&stored)
	})
	return stored.String, err
}

// RaiseIncarnation is FenceStore.RaiseIncarnation for the database.
func (b *Backend) RaiseIncarnation(ctx context.Context, cluster, own string) (highest string, err error) {
	const shards = store.IncarnationRows
	shard, _ := strconv.ParseInt(cluster[:min(len(cluster), 12)], 16, 64) // the caller has validated cluster
	err = b.DB.Transact(ctx, b.Bookkeeping, func(tx *sql.Tx) (bool, error) {
		if _, err := tx.ExecContext(ctx, b.Queries.InsertForgotten, shards, shard, own); err != nil {
			return false, err
		}
		var stored sql.NullString
		if err := tx.QueryRowContext(ctx, b.Queries.ReadForgotten, shards, shard, shard).Scan(&stored); err != nil {
			return false, err
		}
		if highest = stored.String; highest >= own {
			return true, nil
		}
		highest = own
		_, err := tx.ExecContext(ctx, b.Queries.RaiseForgotten, own, shards, shard, own)
		return true, err
	})
	return highest, err
}

// Bind binds a database with prepared transactions to the first cluster that calls, whose sweep may end them. It
// rejects calls from any other.
func (b *Backend) Bind(ctx context.Context, cluster, transaction string) error {
	if !b.Dialect.Prepared {
		return nil
	}
	if !protocol.ValidID(transaction) { // it will be embedded in a statement
		return fmt.Errorf("%q is not a transaction id", protocol.Clip(transaction, 64))
	}
	return b.binding.Check(ctx, cluster, func(ctx context.Context, cluster string) (stored string, err error) {
		err = b.DB.Transact(ctx, b.Bookkeeping, func(tx *sql.Tx) (bool, error) {
			if _, err := tx.ExecContext(ctx, b.Queries.InsertCluster, cluster); err != nil {
				return false, err
			}
			return true, tx.QueryRowContext(ctx, `SELECT cluster FROM assent_cluster`).Scan(&stored)
		})
		return stored, err
	})
}

// Serves reports whether the call is known to come from the cluster that the database is bound to.
func (b *Backend) Serves(cluster, transaction string) bool {
	return b.binding.Known(cluster) && protocol.ValidID(transaction)
}

// BoundTo returns the cluster that the database is bound to, or "" if there is none.
func (b *Backend) BoundTo(ctx context.Context) (string, error) {
	if !b.Dialect.Prepared {
		return "", nil
	}
	var cluster string
	err := b.DB.OnServer(ctx, func(conn *sql.Conn) error {
		return conn.QueryRowContext(ctx, `SELECT cluster FROM assent_cluster`).Scan(&cluster)
	})
	if err != nil && !errors.Is(err, sql.ErrNoRows) {
		return "", fmt.Errorf("read which coordinator the database belongs to: %w", err)
	}
	return cluster, nil
}
