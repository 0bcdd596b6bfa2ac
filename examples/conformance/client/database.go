package main

import (
	"database/sql"
	"database/sql/driver"
	"fmt"
	"net/url"

	"github.com/go-sql-driver/mysql"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/stdlib"

	"github.com/assent-tx/assent"
)

// open returns a pool for a postgres:// or mysql:// URL. It connects only when an own branch needs it.
func open(databaseURL string) (*sql.DB, error) {
	connector, err := connectorFor(databaseURL)
	if err != nil {
		return nil, err
	}
	return sql.OpenDB(assent.Connector(connector)), nil
}

func connectorFor(databaseURL string) (driver.Connector, error) {
	if u, err := url.Parse(databaseURL); err == nil && u.Scheme == "mysql" {
		password, _ := u.User.Password()
		return mysql.MySQLDriver{}.OpenConnector(fmt.Sprintf("%s:%s@tcp(%s)%s", u.User.Username(), password, u.Host, u.Path))
	}
	config, err := pgx.ParseConfig(databaseURL)
	if err != nil {
		return nil, err
	}
	return stdlib.GetConnector(*config), nil
}

func isMySQL(db *sql.DB) bool {
	_, is := db.Driver().(*mysql.MySQLDriver)
	return is
}

// insertEffect returns the statement that adds an effect under a marker.
func insertEffect(db *sql.DB) string {
	if isMySQL(db) {
		return `INSERT INTO conformance_effect (marker, amount) VALUES (?, 1)`
	}
	return `INSERT INTO conformance_effect (marker, amount) VALUES ($1, 1)`
}
