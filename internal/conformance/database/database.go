// Package database gives a program under test a temporary PostgreSQL or MySQL database, with the table of its effects.
package database

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"net/url"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
)

// minPrepared is enough for the branches that a suite keeps prepared at once.
const minPrepared = 100

const createTable = `CREATE TABLE conformance_effect (
	id     bigserial PRIMARY KEY,
	marker text NOT NULL,
	amount integer NOT NULL CHECK (amount <> 0))`

// Database is a temporary PostgreSQL database. The caller must Drop it.
type Database struct {
	URL string

	server string // the URL of the database from which it is created and dropped
	name   string
	pool   *pgxpool.Pool
}

// Create creates a database on the server that dsn names. Errors never contain the password.
func Create(ctx context.Context, dsn string) (*Database, error) {
	u, err := url.Parse(dsn)
	if err != nil || u.Scheme != "postgres" && u.Scheme != "postgresql" {
		return nil, errors.New("--dsn is not a URL such as postgres://USER@HOST:5432/postgres")
	}
	d := &Database{server: dsn, name: newName()}
	u.Path, u.RawPath = "/"+d.name, ""
	if query := u.Query(); query.Has("dbname") { // it would override the path
		query.Del("dbname")
		u.RawQuery = query.Encode()
	}
	d.URL = u.String()
	if err := d.onServer(ctx, func(conn *pgx.Conn) error {
		var slots int
		if err := conn.QueryRow(ctx, `SELECT current_setting('max_prepared_transactions')::int`).Scan(&slots); err != nil {
			return err
		}
		if slots < minPrepared {
			return fmt.Errorf("the server has max_prepared_transactions = %d: set it to at least %d, and restart the server", slots, minPrepared)
		}
		_, err := conn.Exec(ctx, "CREATE DATABASE "+d.name)
		return err
	}); err != nil {
		return nil, fmt.Errorf("--dsn: %w", err)
	}
	if d.pool, err = pgxpool.New(ctx, d.URL); err == nil {
		_, err = d.pool.Exec(ctx, createTable)
	}
	if err != nil {
		return nil, errors.Join(fmt.Errorf("--dsn: %w", err), d.Drop(ctx))
	}
	return d, nil
}

func newName() string { return "assent_conformance_" + strings.ToLower(rand.Text()[:12]) }

func (d *Database) onServer(ctx context.Context, f func(*pgx.Conn) error) error {
	conn, err := pgx.Connect(ctx, d.server)
	if err != nil {
		return err
	}
	return errors.Join(f(conn), conn.Close(ctx))
}

// Effects returns the number of committed effects under a marker.
func (d *Database) Effects(ctx context.Context, marker string) (n int, err error) {
	err = d.pool.QueryRow(ctx, `SELECT coalesce(sum(amount), 0) FROM conformance_effect WHERE marker = $1`, marker).Scan(&n)
	return n, err
}

// Blocked returns the number of sessions that wait for a lock.
func (d *Database) Blocked(ctx context.Context) (n int, err error) {
	err = d.pool.QueryRow(ctx,
		`SELECT count(*) FROM pg_stat_activity WHERE datname = current_database() AND wait_event_type = 'Lock'`).Scan(&n)
	return n, err
}

// SlowQuery returns a query that takes ten minutes. name must be an identifier.
func (*Database) SlowQuery(name string) string { return "SELECT 1 AS " + name + " FROM pg_sleep(600)" }

// Running reports whether a session is running a query from SlowQuery.
func (d *Database) Running(ctx context.Context, query string) (running bool, err error) {
	err = d.pool.QueryRow(ctx, `SELECT count(*) > 0 FROM pg_stat_activity WHERE wait_event = 'PgSleep' AND query = $1`, query).Scan(&running)
	return running, err
}

// Prepared returns the names of the database's prepared transactions that contain text.
func (d *Database) Prepared(ctx context.Context, text string) ([]string, error) {
	rows, err := d.pool.Query(ctx, `SELECT gid FROM pg_prepared_xacts WHERE database = current_database() AND strpos(gid, $1) > 0`, text)
	if err != nil {
		return nil, err
	}
	return pgx.CollectRows(rows, pgx.RowTo[string])
}

// Drop drops the database, even if ctx has ended. It first rolls back what failed cases have left prepared.
func (d *Database) Drop(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), time.Minute)
	defer cancel()
	var errs []error
	if d.pool != nil {
		names, err := d.Prepared(ctx, "")
		errs = append(errs, err)
		for _, name := range names {
			_, err := d.pool.Exec(ctx, "ROLLBACK PREPARED '"+strings.ReplaceAll(name, "'", "''")+"'")
			errs = append(errs, err)
		}
		d.pool.Close()
	}
	err := d.onServer(ctx, func(conn *pgx.Conn) error {
		_, err := conn.Exec(ctx, "DROP DATABASE "+d.name+" WITH (FORCE)")
		return err
	})
	if err != nil {
		return fmt.Errorf("drop the temporary database %s: %w", d.name, errors.Join(append(errs, err)...))
	}
	return nil
}
