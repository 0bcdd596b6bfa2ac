package sqlagent

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"github.com/assent-tx/assent/internal/test/support/bubble"
	"github.com/assent-tx/assent/internal/test/support/testkit"
)

// idleConnector makes connections that can only be closed.
type idleConnector struct{ driver.Connector }

type idleConn struct{ driver.Conn }

func (idleConnector) Connect(context.Context) (driver.Conn, error) { return idleConn{}, nil }

func (idleConn) Close() error { return nil }

func TestPoolKeepsSparesOnlyWhileTheyAreNeeded(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		settings := (&Sessions{MaxConnections: 32}).WithDefaults()
		db := sql.OpenDB(idleConnector{})
		defer db.Close()
		db.SetMaxIdleConns(settings.MaxConnections)
		established := func() int { return db.Stats().OpenConnections }
		spares := settings.StartSpares(Pool{
			DB: db, Established: established, Direct: func() bool { return true },
			CloseIdle: func(keep int) { db.SetMaxIdleConns(keep - db.Stats().InUse) },
		}, slog.New(slog.DiscardHandler))
		defer spares.Close()
		open := func() *sql.Conn {
			conn := testkit.Value(db.Conn(t.Context()))(t)
			t.Cleanup(func() { _ = conn.Close() })
			return conn
		}
		const limit, grown = 16, 16 + 1 + keptConnections + readySpares
		for range limit {
			open()
		}
		if spares.Has(limit) {
			t.Fatal("a spare is offered before it is established")
		}
		synctest.Wait()
		if !spares.Has(limit) {
			t.Fatalf("no spare is offered with %d connections", established())
		}
		oldest := open()
		time.Sleep(time.Minute)
		if n := established(); n != grown {
			t.Errorf("%d connections while a spare is in use, want %d", n, grown)
		}
		testkit.NoError(t, oldest.Close())
		time.Sleep(2 * shrinkAfter)
		if n := established(); n != limit {
			t.Errorf("%d connections afterwards, want %d", n, limit)
		}
	})
}
