package sqlagent

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"errors"
	"log/slog"
	"sync/atomic"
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

// limitedServer accepts a limited number of connections, each after a delay.
type limitedServer struct {
	driver.Connector
	limit int32
	delay time.Duration
	used  atomic.Int32
}

type limitedConn struct {
	driver.Conn
	server *limitedServer
}

func (s *limitedServer) Connect(ctx context.Context) (driver.Conn, error) {
	select {
	case <-time.After(s.delay):
	case <-ctx.Done():
		return nil, ctx.Err()
	}
	if s.used.Load() == s.limit {
		return nil, errors.New("too many connections")
	}
	s.used.Add(1)
	return limitedConn{server: s}, nil
}

func (c limitedConn) Close() error {
	c.server.used.Add(-1)
	return nil
}

func TestFullServerGetsBackTheConnectionsThatGiveNoSpare(t *testing.T) {
	const limit, earlier, oneSpare = 16, 18, 16 + 1 + keptConnections
	for name, c := range map[string]struct {
		server          *limitedServer
		asks            int // for so many spares, one after another
		granted, wanted int // spares and connections
	}{
		"no room for a spare":        {&limitedServer{limit: oneSpare - 1}, 1, 0, earlier},
		"no room for unused spares":  {&limitedServer{limit: oneSpare + 1}, 1, 1, oneSpare},
		"no room for a second spare": {&limitedServer{limit: oneSpare}, 2, 1, oneSpare},
		"slow, but not full":         {&limitedServer{limit: 100, delay: growTimeout * 3 / 4}, 1, 1, oneSpare + readySpares},
	} {
		t.Run(name, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				db := sql.OpenDB(c.server)
				defer db.Close()
				db.SetMaxIdleConns(32)
				established := func() int { return int(c.server.used.Load()) }
				var conns []*sql.Conn
				for range earlier {
					conn := testkit.Value(db.Conn(t.Context()))(t)
					defer conn.Close()
					conns = append(conns, conn)
				}
				for _, idle := range conns[limit:] {
					testkit.NoError(t, idle.Close())
				}
				settings := (&Sessions{MaxConnections: 32}).WithDefaults()
				spares := settings.StartSpares(Pool{
					DB: db, Established: established, Direct: func() bool { return true }, CloseIdle: func(int) {},
					Disconnect: func(conn *sql.Conn) { _ = conn.Raw(func(any) error { return driver.ErrBadConn }) },
				}, slog.New(slog.DiscardHandler))
				defer spares.Close()
				granted := 0
				for range 60 {
					if spares.Has(limit + min(granted, c.asks-1)) {
						granted = min(granted+1, c.asks)
					}
					time.Sleep(time.Second)
					synctest.Wait()
				}
				if granted != c.granted || established() != c.wanted {
					t.Errorf("%d spares and %d connections, want %d and %d", granted, established(), c.granted, c.wanted)
				}
			})
		})
	}
}
