package bench

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"errors"
	"net/url"
	"strings"

	"github.com/go-sql-driver/mysql"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/stdlib"

	"github.com/assent-tx/assent"
)

// shopEngine is what a shop needs from a kind of database server.
type shopEngine struct {
	// recreate replaces a database with an empty one, and also returns its agent's DSN.
	recreate  func(ctx context.Context, server, name string) (db *sql.DB, dsn string, err error)
	inDialect func(statement string) string
	analyze   string // is followed by a table
	mysql     bool
	twoPhase  twoPhaseSQL

	// commitAll runs statements as one transaction, in one round trip.
	commitAll func(ctx context.Context, db *sql.DB, statements ...boundStatement) error
	// relaySetting prepares the session of a saga's relay.
	relaySetting string
	// deleteMessages deletes rows of a saga's outbox. Commas separate their ids.
	deleteMessages func(ids string) boundStatement
}

type boundStatement struct {
	sql  string
	args []any
}

var shopEngines = map[string]*shopEngine{
	"postgres": {
		recreate: recreatePostgres, inDialect: func(statement string) string { return statement }, analyze: "ANALYZE ",
		commitAll: commitAllPostgres,
		twoPhase:  twoPhaseSQL{"BEGIN", "PREPARE TRANSACTION NAME", "COMMIT PREPARED NAME", "ROLLBACK PREPARED NAME"},
		// A plan that was cached while the outbox was small would scan all its dead rows.
		relaySetting: `SET enable_seqscan = off`,
		deleteMessages: func(ids string) boundStatement {
			return boundStatement{`DELETE FROM outbox WHERE id = ANY ($1::text::bigint[])`, []any{"{" + ids + "}"}}
		},
	},
	"mysql": {
		recreate: recreateMySQL, analyze: "ANALYZE TABLE ",
		inDialect: func(statement string) string { return numberedPlaceholder.ReplaceAllString(statement, "?") },
		commitAll: commitAllMySQL,
		mysql:     true,
		twoPhase:  twoPhaseSQL{"XA START NAME", "XA END NAME; XA PREPARE NAME", "XA COMMIT NAME", "XA ROLLBACK NAME"},
		// The relay's deletes must not lock the gaps that new messages go into.
		relaySetting: `SET SESSION TRANSACTION ISOLATION LEVEL READ COMMITTED`,
		deleteMessages: func(ids string) boundStatement {
			return boundStatement{sql: `DELETE FROM outbox WHERE id IN (` + ids + `)`}
		},
	},
}

func commitAllPostgres(ctx context.Context, db *sql.DB, statements ...boundStatement) error {
	conn, err := db.Conn(ctx)
	if err != nil {
		return err
	}
	defer conn.Close()
	var batch pgx.Batch
	for _, s := range statements {
		batch.Queue(s.sql, s.args...)
	}
	return conn.Raw(func(raw any) error {
		return raw.(interface{ Unwrap() driver.Conn }).Unwrap().(*stdlib.Conn).Conn().SendBatch(ctx, &batch).Close()
	})
}

// commitAllMySQL leaves the transaction open after an error, which ends the benchmark.
func commitAllMySQL(ctx context.Context, db *sql.DB, statements ...boundStatement) error {
	texts, args := []string{"BEGIN"}, []any(nil)
	for _, s := range statements {
		texts, args = append(texts, s.sql), append(args, s.args...)
	}
	_, err := db.ExecContext(ctx, strings.Join(append(texts, "COMMIT"), ";"), args...)
	return err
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
	return sql.OpenDB(assent.Connector(stdlib.GetConnector(*cfg))), dsn, nil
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
	cfg.MultiStatements = true
	connector, err := mysql.NewConnector(cfg)
	if err != nil {
		return nil, "", err
	}
	return sql.OpenDB(assent.Connector(connector)), dsn, nil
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
