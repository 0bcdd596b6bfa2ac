package backend

import (
	"context"
	"database/sql"
	"errors"
	"fmt"

	"github.com/assent-tx/assent/participant/internal/protocol"
)

// Native is the common part of the drivers that hold branches as the database's own prepared transactions.
type Native struct{ b *Backend }

// maxPrepareAttempts bounds the attempts within one call if the conflict may be with a prepared transaction.
const maxPrepareAttempts = 5

// NewNative returns the Native for b. It also limits b's work to maxPrepareAttempts attempts.
func NewNative(b *Backend) Native {
	b.Working.MaxAttempts = maxPrepareAttempts
	return Native{b}
}

func (Native) HidesRow(c *Call) bool { return !c.Reserves }

func (n Native) Bind(ctx context.Context, cluster, transaction string) error {
	if !protocol.ValidID(transaction) { // the id will be embedded in a statement
		return fmt.Errorf("%q is not a transaction id", protocol.Clip(transaction, 64))
	}
	return n.b.binding.Check(ctx, cluster, func(ctx context.Context, cluster string) (stored string, err error) {
		err = n.b.DB.Transact(ctx, n.b.Bookkeeping, func(tx *sql.Tx) (bool, error) {
			if _, err := tx.ExecContext(ctx, n.b.Queries.InsertCluster, cluster); err != nil {
				return false, err
			}
			return true, tx.QueryRowContext(ctx, `SELECT cluster FROM assent_cluster`).Scan(&stored)
		})
		return stored, err
	})
}

func (n Native) BoundTo(ctx context.Context) (cluster string, err error) {
	err = n.b.DB.OnServer(ctx, func(conn *sql.Conn) error {
		return conn.QueryRowContext(ctx, `SELECT cluster FROM assent_cluster`).Scan(&cluster)
	})
	if err != nil && !errors.Is(err, sql.ErrNoRows) {
		return "", fmt.Errorf("read which coordinator the database belongs to: %w", err)
	}
	return cluster, nil
}
