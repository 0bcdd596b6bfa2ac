package postgres

import (
	"context"
	"slices"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/assent-tx/assent/internal/agent/sqlagent"
)

// forgetKeys makes currval and lastval fail instead of returning a key that earlier work has generated in the session.
// It also wastes the values that the session has cached, so it precedes only work that may call them.
const forgetKeys = `DISCARD SEQUENCES`

const (
	findKeyReaders = `SELECT FROM pg_catalog.pg_proc WHERE oid >= 16384 AND prosrc ~* 'currval|lastval'
		UNION ALL SELECT FROM pg_catalog.pg_attrdef WHERE adbin::text ~ ` + callsKeyReader + `
		UNION ALL SELECT FROM pg_catalog.pg_rewrite WHERE oid >= 16384 AND ev_action::text ~ ` + callsKeyReader + ` LIMIT 1`
	// callsKeyReader matches a stored expression. Unlike pg_get_expr, that waits for no table's lock.
	callsKeyReader = `format(':funcid (%s|%s) ', 'pg_catalog.currval'::regproc::oid, 'pg_catalog.lastval'::regproc::oid)`

	keyReadersInterval = 10 * time.Second
)

// keyReaders tracks whether a function, a column's default or a view of the database calls currval or lastval.
type keyReaders struct {
	absent     atomic.Bool
	validUntil atomic.Int64 // in Unix ms
}

func (k *keyReaders) refresh(ctx context.Context, pg *pgconn.PgConn) error {
	now := time.Now()
	if now.UnixMilli() < k.validUntil.Load() {
		return nil
	}
	k.validUntil.Store(now.Add(keyReadersInterval).UnixMilli())
	found := pg.ExecParams(ctx, findKeyReaders, nil, nil, nil, nil).Read()
	k.absent.Store(found.Err == nil && len(found.Rows) == 0)
	return found.Err
}

// mayRunIn reports whether forgetKeys must precede each phase among the steps.
func (k *keyReaders) mayRunIn(steps []sqlagent.Step) bool {
	return !k.absent.Load() || slices.ContainsFunc(steps, sqlagent.Step.ReadsGeneratedKey)
}

// beginsPhase reports whether steps[i] is the first of a phase, or of its rehearsal.
func beginsPhase(steps []sqlagent.Step, i int) bool {
	return !steps[i].Control && (i == 0 || steps[i-1].Control)
}
