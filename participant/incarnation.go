package participant

import (
	"context"
	"database/sql"
	"strconv"
)

// incarnationKey returns the key of the assent_watermark row that stores a cluster's incarnation.
// It cannot collide with a real shard.
func incarnationKey(cluster string) (shards, shard int64) {
	n, _ := strconv.ParseInt(cluster[:min(len(cluster), 12)], 16, 64) // the caller has validated cluster
	return -2, n
}

// checkIncarnation rejects calls that are intended for other data or come from a replaced incarnation.
func (p *Participant) checkIncarnation(ctx context.Context, c *Call) error {
	if err := p.checkIdentity(c); err != nil {
		return err
	}
	return p.incarnations.check(ctx, c, p.raiseIncarnation)
}

// knownCurrent reports, without querying the database, whether checkIncarnation would accept the call.
func (p *Participant) knownCurrent(c *Call) bool {
	return p.checkIdentity(c) == nil && p.incarnations.known(c)
}

// raiseIncarnation is FenceStore.RaiseIncarnation for the database.
func (p *Participant) raiseIncarnation(ctx context.Context, cluster, own string) (highest string, err error) {
	shards, shard := incarnationKey(cluster)
	err = p.transact(ctx, p.bookkeeping, func(tx *sql.Tx) (bool, error) {
		if _, err := tx.ExecContext(ctx, p.queries.insertForgotten, shards, shard, own); err != nil {
			return false, err
		}
		var stored sql.NullString
		if err := tx.QueryRowContext(ctx, p.queries.readForgotten, shards, shard, shard).Scan(&stored); err != nil {
			return false, err
		}
		if highest = stored.String; highest >= own {
			return true, nil
		}
		highest = own
		_, err := tx.ExecContext(ctx, p.queries.raiseForgotten, own, shards, shard, own)
		return true, err
	})
	return highest, err
}
