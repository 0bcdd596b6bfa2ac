package bench

import (
	"context"
	"database/sql"
	"errors"
	"net/url"
	"strings"

	"github.com/go-sql-driver/mysql"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/stdlib"
)

// shopEngine is what a shop needs from a kind of database server.
type shopEngine struct {
	// recreate replaces a database with an empty one, and also returns its agent's DSN.
	recreate  func(ctx context.Context, server, name string) (db *sql.DB, dsn string, err error)
	inDialect func(statement string) string
	analyze   string // is followed by a table
}

var shopEngines = map[string]*shopEngine{
	"postgres": {recreatePostgres, func(statement string) string { return statement }, "ANALYZE "},
	"mysql": {
		recreateMySQL, func(statement string) string { return numberedPlaceholder.ReplaceAllString(statement, "?") }, "ANALYZE TABLE ",
	},
}

// recreatePostgres uses a database and not a schema, because the table of marks exists once in each.
func recreatePostgres(ctx context.Context, server, name string) (*sql.DB, string, error) {
	invalid := errors.New("the DSN is not valid") // the parsers' errors may hold the password
	cfg, err := pgx.ParseConfig(server)
	if err != nil {
		return nil, "", invalid
	}
	dsn := server + " dbname=" + name
	if strings.Contains(server, "://") {
		u, err := url.Parse(server)
		if err != nil {
			return nil, "", invalid
		}
		u.Path = "/" + name
		if query := u.Query(); query.Has("dbname") { // it would override the path, and the agent would use that database
			query.Del("dbname")
			u.RawQuery = strings.ReplaceAll(query.Encode(), "+", "%20")
		}
		dsn = u.String()
	}
	if err := replaceDatabase(ctx, stdlib.OpenDB(*cfg.Copy()), name); err != nil {
		return nil, "", err
	}
	cfg.Database = name
	return stdlib.OpenDB(*cfg), dsn, nil
}

func recreateMySQL(ctx context.Context, server, name string) (*sql.DB, string, error) {
	cfg, err := mysqlConfig(server)
	if err != nil {
		return nil, "", err
	}
	cfg.DBName = ""
	admin, err := mysql.NewConnector(cfg)
	if err != nil {
		return nil, "", err
	}
	if err := replaceDatabase(ctx, sql.OpenDB(admin), name); err != nil {
		return nil, "", err
	}
	cfg.DBName = name
	dsn := cfg.FormatDSN()
	cfg.InterpolateParams = true // one round trip for a statement, as with pgx
	connector, err := mysql.NewConnector(cfg)
	if err != nil {
		return nil, "", err
	}
	return sql.OpenDB(connector), dsn, nil
}

// replaceDatabase closes admin.
func replaceDatabase(ctx context.Context, admin *sql.DB, name string) error {
	return errors.Join(execAll(ctx, admin, "DROP DATABASE IF EXISTS "+name, "CREATE DATABASE "+name), admin.Close())
}

func execAll(ctx context.Context, db *sql.DB, statements ...string) error {
	for _, statement := range statements {
		if _, err := db.ExecContext(ctx, statement); err != nil {
			return err
		}
	}
	return nil
}
