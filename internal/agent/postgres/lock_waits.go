package postgres

import (
	"context"
	"database/sql"
	"errors"
	"log/slog"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/stdlib"

	"github.com/assent-tx/assent/internal/sdk/pghandler"
)

// If a function of the database could catch a lock timeout, each path lifts that timeout, and has a watcher cancel its long
// lock waits instead. See package pghandler.

const (
	// watcherPatience is how long the watcher waits for the pool before it opens an extra connection.
	watcherPatience = 50 * time.Millisecond
	// extraIdleTime is how long that connection stays open without use.
	extraIdleTime = 5 * time.Second
)

// lockWatcher is a pghandler.Watcher that still gets a connection if blocked calls have filled the pool.
type lockWatcher struct {
	*pghandler.Watcher
	pool, extra *sql.DB
}

func newLockWatcher(pool *sql.DB, conf *pgx.ConnConfig, primary *primaryFinder, log *slog.Logger) *lockWatcher {
	w := &lockWatcher{pool: pool, extra: stdlib.OpenDB(*conf, stdlib.OptionBeforeConnect(func(ctx context.Context, c *pgx.ConnConfig) error {
		*c = *c.Copy() // the driver passes a shallow copy
		return primary.beforeConnect(ctx, c)
	}))}
	w.extra.SetConnMaxIdleTime(extraIdleTime)
	w.Watcher = pghandler.NewWatcher(w.connect, log)
	return w
}

// connect implements pghandler.Connector.
func (w *lockWatcher) connect(ctx context.Context) (*sql.Conn, func(), error) {
	patient, cancel := context.WithTimeout(ctx, watcherPatience)
	defer cancel()
	conn, err := w.pool.Conn(patient)
	if err != nil {
		conn, err = w.extra.Conn(ctx)
	}
	if err != nil { // the server may have no room for an extra connection
		conn, err = w.pool.Conn(ctx)
	}
	return conn, func() {}, err
}

func (w *lockWatcher) Close() {
	w.Watcher.Close()
	_ = w.extra.Close() // the agent has no further use for the connection, whatever the error
}

// blameLockWait changes the server's error for a watcher's cancellation into the one for a lock timeout. The callers of a
// path thus see the same error with and without a watcher.
func blameLockWait(err error) {
	if server, ok := errors.AsType[*pgconn.PgError](err); ok && server.Code == canceled {
		server.Code, server.Message = lockNotAvailable, pghandler.TimedOut
	}
}
