package assenttest

import (
	"context"
	"crypto/rand"
	"database/sql"
	"log/slog"
	"net"
	"net/url"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"github.com/assent-tx/assent/participant"
)

// Serve runs your own participant until the test ends, and returns once it is registered. Take cfg.DB from SQLite or
// PostgreSQL, because a database that another coordinator has used may reject this one. Several calls with the same
// service and database are instances of that service, as during a deployment.
func (c *Coordinator) Serve(cfg participant.Config) *participant.Participant {
	c.t.Helper()
	if cfg.Logger == nil {
		cfg.Logger = slog.New(slog.NewTextHandler(c.t.Output(), &slog.HandlerOptions{Level: slog.LevelError}))
	}
	ctx := c.t.Context()
	p, err := participant.New(ctx, cfg)
	check(c.t, err)
	c.t.Cleanup(p.Close)
	listener, err := (&net.ListenConfig{}).Listen(ctx, "tcp", "127.0.0.1:0")
	check(c.t, err)

	registered, stopped := make(chan struct{}), make(chan struct{})
	go func() {
		defer close(stopped)
		serving := participant.ServeConfig{CoordinatorURL: c.URL, OnRegistered: sync.OnceFunc(func() { close(registered) })}
		if err := p.Serve(ctx, listener, serving); err != nil {
			c.t.Errorf("assenttest: %v", err)
		}
	}()
	c.t.Cleanup(func() { <-stopped })
	select {
	case <-registered:
	case <-stopped:
		c.t.FailNow()
	}
	return p
}

// SQLite returns a new database with the given schema, which is deleted when the test ends. The test must import a driver
// with the name "sqlite", such as modernc.org/sqlite.
func SQLite(t testing.TB, schema string) *sql.DB {
	t.Helper()
	file := url.URL{Path: filepath.Join(t.TempDir(), "participant.db")}
	return open(t, "sqlite", "file:"+file.EscapedPath()+"?_pragma=journal_mode(WAL)&_pragma=busy_timeout(5000)", schema)
}

// PostgreSQL creates a database with the given schema on the server at dsn, and drops it when the test ends. The test must
// import the driver github.com/jackc/pgx/v5/stdlib, and the user of dsn needs the privilege CREATEDB.
func PostgreSQL(t testing.TB, dsn, schema string) *sql.DB {
	t.Helper()
	name := "assenttest_" + strings.ToLower(rand.Text())
	server := open(t, "pgx", dsn, "CREATE DATABASE "+name)
	afterTest := context.WithoutCancel(t.Context())
	t.Cleanup(func() {
		_, err := server.ExecContext(afterTest, "DROP DATABASE "+name+" WITH (FORCE)")
		check(t, err)
	})
	db := open(t, "pgx", withDatabase(dsn, name), schema)
	t.Cleanup(func() { // a test may end in the middle of a transaction, and a prepared branch would prevent the drop
		for {
			var rollback string
			if db.QueryRowContext(afterTest, nextRollback).Scan(&rollback) != nil {
				return // none is left, or the drop reports the problem
			}
			_, err := db.ExecContext(afterTest, rollback)
			check(t, err)
		}
	})
	return db
}

const nextRollback = `SELECT format('ROLLBACK PREPARED %L', gid) FROM pg_prepared_xacts WHERE database = current_database() LIMIT 1`

// withDatabase replaces the database in a URL, or in a list of keywords and values.
func withDatabase(dsn, name string) string {
	u, err := url.Parse(dsn)
	if err != nil || !strings.HasPrefix(u.Scheme, "postgres") {
		return dsn + " dbname=" + name
	}
	query := u.Query()
	query.Set("dbname", name) // overrides the path
	u.RawQuery = strings.ReplaceAll(query.Encode(), "+", "%20")
	return u.String()
}

// open opens a database until the test ends, and runs statements in it.
func open(t testing.TB, driver, dsn, statements string) *sql.DB {
	t.Helper()
	db, err := sql.Open(driver, dsn)
	check(t, err)
	t.Cleanup(func() { _ = db.Close() })
	if statements != "" {
		_, err = db.ExecContext(t.Context(), statements)
		check(t, err)
	}
	return db
}

func check(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatalf("assenttest: %v", err)
	}
}
