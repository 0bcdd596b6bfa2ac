package database

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"net/url"
	"strings"
	"time"

	"github.com/go-sql-driver/mysql"
)

// MySQL is like Database, for own branches on MySQL.
type MySQL struct {
	URL string

	name string
	pool *sql.DB // has no default database
}

// CreateMySQL creates a database on the server that a mysql:// URL names. Errors never contain the password.
func CreateMySQL(ctx context.Context, dsn string) (*MySQL, error) {
	u, err := url.Parse(dsn)
	if err != nil || u.Host == "" || u.RawQuery != "" {
		return nil, errors.New("--dsn is not a URL without parameters, such as mysql://USER@HOST:3306")
	}
	config := mysql.NewConfig()
	config.Net, config.Addr, config.User, config.TLSConfig = "tcp", u.Host, u.User.Username(), "preferred"
	config.Passwd, _ = u.User.Password()
	connector, err := mysql.NewConnector(config)
	if err != nil {
		return nil, fmt.Errorf("--dsn: %w", err)
	}
	d := &MySQL{name: newName(), pool: sql.OpenDB(connector)}
	u.Path, u.RawPath = "/"+d.name, ""
	d.URL = u.String()
	if err := d.create(ctx); err != nil {
		return nil, errors.Join(fmt.Errorf("--dsn: %w", err), d.pool.Close())
	}
	return d, nil
}

func (d *MySQL) create(ctx context.Context) error {
	var version string
	if err := d.pool.QueryRowContext(ctx, `SELECT version()`).Scan(&version); err != nil {
		return err
	}
	if strings.Contains(version, "MariaDB") {
		return errors.New("MariaDB does not support own branches: use MySQL 8.4 or later")
	}
	if _, err := d.pool.ExecContext(ctx, `CREATE DATABASE `+d.name); err != nil {
		return err
	}
	_, err := d.pool.ExecContext(ctx, `CREATE TABLE `+d.name+`.conformance_effect (
		id bigint AUTO_INCREMENT PRIMARY KEY, marker text NOT NULL, amount integer NOT NULL CHECK (amount <> 0))`)
	if err != nil {
		return errors.Join(err, d.Drop(ctx))
	}
	return nil
}

// Effects returns the number of committed effects under a marker.
func (d *MySQL) Effects(ctx context.Context, marker string) (n int, err error) {
	err = d.pool.QueryRowContext(ctx, `SELECT coalesce(sum(amount), 0) FROM `+d.name+`.conformance_effect WHERE marker = ?`, marker).Scan(&n)
	return n, err
}

// SlowQuery returns a query that takes ten minutes. name must be an identifier.
func (*MySQL) SlowQuery(name string) string {
	return "SELECT 1 AS " + name + " FROM (SELECT SLEEP(600)) s"
}

// Running reports whether a session is running a query from SlowQuery.
func (d *MySQL) Running(ctx context.Context, query string) (running bool, err error) {
	err = d.pool.QueryRowContext(ctx, `SELECT count(*) > 0 FROM information_schema.processlist WHERE state = 'User sleep' AND info = ?`,
		query).Scan(&running)
	return running, err
}

// Prepared returns the XIDs of the database's prepared branches of a transaction, or of all if it is empty.
func (d *MySQL) Prepared(ctx context.Context, transaction string) (xids []string, err error) {
	var qualifier string // XA RECOVER lists the whole server; see sdk/sql/mysql.sql
	if err := d.pool.QueryRowContext(ctx,
		`SELECT LEFT(forgotten, 33) FROM `+d.name+`.assent_watermark WHERE shards = -8`).Scan(&qualifier); err != nil {
		return nil, err
	}
	rows, err := d.pool.QueryContext(ctx, `XA RECOVER`)
	if err != nil {
		return nil, err
	}
	defer rows.Close()
	for rows.Next() {
		var format, gtridLength int
		var data string
		if err := rows.Scan(&format, &gtridLength, new(int), &data); err != nil {
			return nil, err
		}
		if strings.Contains(data, strings.ReplaceAll(transaction, "-", "")+qualifier) {
			xids = append(xids, fmt.Sprintf("X'%x',X'%x',%d", data[:gtridLength], data[gtridLength:], format))
		}
	}
	return xids, rows.Err()
}

// Drop drops the database, even if ctx has ended. It first rolls back what failed cases have left prepared.
func (d *MySQL) Drop(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), time.Minute)
	defer cancel()
	defer d.pool.Close()
	xids, err := d.Prepared(ctx, "")
	errs := []error{err}
	for _, xid := range xids {
		_, err := d.pool.ExecContext(ctx, "XA ROLLBACK "+xid)
		errs = append(errs, err)
	}
	if _, err := d.pool.ExecContext(ctx, "DROP DATABASE "+d.name); err != nil {
		return fmt.Errorf("drop the temporary database %s: %w", d.name, errors.Join(append(errs, err)...))
	}
	return nil
}
