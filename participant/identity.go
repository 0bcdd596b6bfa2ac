package participant

import (
	"context"
	"database/sql"
)

// The key of the assent_watermark row that stores the identity. It cannot collide with a real shard.
const (
	identityShards = -3
	identityShard  = 0
)

// loadIdentity reads the database's identity, creating it if necessary.
func (p *Participant) loadIdentity(ctx context.Context) (err error) {
	p.identity, err = initIdentity(ctx, p.storeIdentity)
	return err
}

// storeIdentity is FenceStore.InitIdentity for the database.
func (p *Participant) storeIdentity(ctx context.Context, proposed string) (string, error) {
	var stored sql.NullString
	err := p.transact(ctx, p.bookkeeping, func(tx *sql.Tx) (bool, error) {
		if _, err := tx.ExecContext(ctx, p.queries.insertForgotten, identityShards, identityShard, proposed); err != nil {
			return false, err
		}
		return true, tx.QueryRowContext(ctx, p.queries.readForgotten, identityShards, identityShard, identityShard).Scan(&stored)
	})
	return stored.String, err
}

// Identity returns the identity of the participant's data. It is stored with the outcome rows, so it is
// the same for every process that uses the database, and for any restored copy of it.
func (p *Participant) Identity() string { return p.identity }

// checkIdentity rejects a call that is intended for other data.
func (p *Participant) checkIdentity(c *Call) error { return matchIdentity(c, p.identity) }
