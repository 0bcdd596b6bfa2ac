package participant_test

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"sync/atomic"
	"testing"

	"github.com/assent-tx/assent/internal/test/support/testkit"
	"github.com/assent-tx/assent/participant"
)

// restarting simulates database restarts. Each one breaks all connections, which fail only on
// their next use, as with a driver that has no liveness check.
type restarting struct {
	driver   driver.Driver
	file     string
	restarts atomic.Int32
}

func (r *restarting) Connect(context.Context) (driver.Conn, error) {
	c, err := r.driver.Open("file:" + r.file + durable)
	if err != nil {
		return nil, err
	}
	return &breaking{c.(sqliteConn), r, r.restarts.Load()}, nil
}

func (r *restarting) Driver() driver.Driver { return r.driver }

type sqliteConn interface {
	driver.Conn
	driver.ConnBeginTx
	driver.ConnPrepareContext
	driver.ExecerContext
	driver.QueryerContext
}

type breaking struct {
	sqliteConn
	of   *restarting
	made int32
}

func (c *breaking) broken() bool { return c.made != c.of.restarts.Load() }

func (c *breaking) BeginTx(ctx context.Context, o driver.TxOptions) (driver.Tx, error) {
	if c.broken() {
		return nil, driver.ErrBadConn
	}
	return c.sqliteConn.BeginTx(ctx, o)
}

func (c *breaking) QueryContext(ctx context.Context, query string, args []driver.NamedValue) (driver.Rows, error) {
	if c.broken() {
		return nil, driver.ErrBadConn
	}
	return c.sqliteConn.QueryContext(ctx, query, args)
}

// A database restart leaves the pool full of broken connections, which must not fail any call.
func TestBrokenPooledConnectionsFailNoCall(t *testing.T) {
	file := ledgerFile(t)
	r := &restarting{driver: openLedger(t, file).Driver(), file: file}
	db := sql.OpenDB(r)
	t.Cleanup(func() { db.Close() })
	const idle = 8
	db.SetMaxIdleConns(idle)
	p := start(t, db, nil)
	restart := func() {
		conns := make([]*sql.Conn, idle)
		for i := range conns {
			conns[i] = testkit.Value(db.Conn(t.Context()))(t)
		}
		for _, c := range conns {
			c.Close()
		}
		r.restarts.Add(1)
	}
	restart()
	c := of(prepareCall(id(1), `{"account":"a","amount":1}`))
	vote(t, p, c, "yes")
	restart()
	if o, err := p.Status(t.Context(), c); err != nil || o != participant.OutcomePrepared {
		t.Errorf("status %q, %v", o, err)
	}
	restart()
	finish(t, p, c.Transaction, participant.PhaseCommit, participant.OutcomeCommitted)
}
