//go:build integration

package plainsql

import (
	"cmp"
	"context"
	"database/sql"
	"errors"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/assent-tx/assent/internal/test/support/testkit"
)

// database has the schemas of all of its server's cases.
type database struct {
	*server
	dsn, directDSN string
	admin          *sql.DB
	application    *sql.DB           // shares the agent's pooler, if there is one
	unpooled       *sql.DB           // opens a connection for each transaction
	initial        map[string]string // the rows of the common tables, before a case
}

var commonTables = []string{"account", "log"}

func (s *server) newDatabase(t *testing.T) *database {
	db := &database{server: s, initial: map[string]string{}}
	db.dsn, db.directDSN = s.create(t)
	db.admin, db.application, db.unpooled = db.open(t, db.directDSN), db.open(t, db.dsn), db.open(t, db.directDSN)
	db.unpooled.SetMaxIdleConns(0)
	schemas := []string{commonSchema + s.schema}
	for _, c := range s.cases {
		if c.appliesToAny(s.ways()) && c.schema != "" && !slices.Contains(schemas, c.schema) {
			schemas = append(schemas, c.schema)
		}
	}
	db.exec(t, schemas...)
	db.reset(t, control)
	for _, table := range commonTables {
		db.initial[table] = db.contents(t, table)
	}
	return db
}

func (db *database) open(t *testing.T, dsn string) *sql.DB {
	pool, err := sql.Open(db.driver, dsn+db.driverOptions)
	testkit.NoError(t, err)
	t.Cleanup(func() { testkit.NoError(t, pool.Close()) })
	return pool
}

func (db *database) exec(t *testing.T, statements ...string) {
	t.Helper()
	for _, statement := range statements {
		if _, err := db.admin.Exec(statement); err != nil {
			t.Fatalf("%s: %v", statement, err)
		}
	}
}

func (db *database) reset(t *testing.T, c *sqlCase) {
	text := db.beginReset
	for _, table := range append(strings.Fields(c.tables), "log", "account") {
		text += "DELETE FROM " + table + ";"
	}
	db.exec(t, text+"INSERT INTO account VALUES (1, 100), (2, 100); COMMIT")
	if c.lasting {
		db.exec(t, db.restartSequence)
	}
}

// observe resets the case's tables, and returns the outcome of the transactions.
func (db *database) observe(t *testing.T, c *sqlCase, transactions func() []result) (o outcome) {
	db.reset(t, c)
	notifications := func() string { return "" }
	if c.notifies {
		notifications = db.listen(t)
	}
	o.results = transactions()
	var changed []string
	for _, table := range slices.Concat(commonTables, strings.Fields(c.tables)) {
		if rows := db.contents(t, table); rows != db.initial[table] {
			changed = append(changed, table+": "+rows)
		}
	}
	if payloads := notifications(); payloads != "" {
		changed = append(changed, "notifications: "+payloads)
	}
	o.data = strings.Join(changed, "; ")
	if c.tables != "" { // the rows could refer to an account, which the next case deletes
		db.reset(t, c)
	}
	return o
}

func (db *database) contents(t *testing.T, table string) string {
	_, rows, err := query(t.Context(), db.admin, "SELECT * FROM "+table)
	testkit.NoError(t, err)
	lines := make([]string, len(rows))
	for i, row := range rows {
		lines[i] = strings.Join(row, " ")
	}
	slices.Sort(lines)
	return strings.Join(lines, ", ")
}

// applicationSettings returns the settings of the session that the pooler hands out next, which is the one used last.
func (db *database) applicationSettings(t *testing.T) (settings string) {
	if db.has(pooled) {
		testkit.NoError(t, db.application.QueryRow(
			`SELECT concat_ws(' ', current_user, current_setting('search_path'), current_setting('TimeZone'))`).Scan(&settings))
	}
	return settings
}

// listen listens on the channel jobs, until the returned function reports the payloads.
func (db *database) listen(t *testing.T) func() string {
	conn, err := pgx.Connect(t.Context(), db.directDSN)
	testkit.NoError(t, err)
	t.Cleanup(func() { _ = conn.Close(context.Background()) })
	_, err = conn.Exec(t.Context(), "LISTEN jobs")
	testkit.NoError(t, err)
	return func() string {
		defer conn.Close(t.Context())
		db.exec(t, "NOTIFY jobs, 'end'") // notifications arrive in the order of their commits
		var payloads []string
		for {
			n, err := conn.WaitForNotification(t.Context())
			testkit.NoError(t, err)
			if n.Payload == "end" {
				return strings.Join(payloads, ", ")
			}
			payloads = append(payloads, n.Payload)
		}
	}
}

// plainly runs statements in a plain transaction on a new connection.
func (db *database) plainly(t *testing.T, statements []string, commits bool) result {
	tx, err := db.unpooled.Begin()
	testkit.NoError(t, err)
	r, err := runStatements(t.Context(), tx, statements)
	if err == nil && commits {
		err = tx.Commit()
	} else {
		err = errors.Join(err, tx.Rollback())
	}
	if err != nil {
		return result{refusal: err.Error()}
	}
	return r
}

var returnsRows = regexp.MustCompile(`^(SELECT|TABLE|EXPLAIN)|\) SELECT \w+ FROM \w+$| RETURNING \w+$|^CALL .*, NULL\)$`)

func runStatements(ctx context.Context, tx *sql.Tx, statements []string) (r result, _ error) {
	for _, statement := range statements {
		if !returnsRows.MatchString(statement) {
			changed, err := tx.ExecContext(ctx, statement)
			if err != nil {
				return r, err
			}
			r.counts = append(r.counts, testkit.Must(changed.RowsAffected()))
			continue
		}
		columns, rows, err := query(ctx, tx, statement)
		if err != nil {
			return r, err
		}
		r.counts = append(r.counts, int64(len(rows)))
		for _, row := range rows {
			values := map[string]string{}
			for i, column := range columns {
				values[column] = row[i]
			}
			r.addRow(values)
		}
	}
	return r, nil
}

type querier interface {
	QueryContext(ctx context.Context, query string, args ...any) (*sql.Rows, error)
}

// query returns rows as text, with "null" for NULL.
func query(ctx context.Context, q querier, text string) (columns []string, table [][]string, _ error) {
	rows, err := q.QueryContext(ctx, text)
	if err != nil {
		return nil, nil, err
	}
	defer rows.Close()
	columns, err = rows.Columns()
	for err == nil && rows.Next() {
		values, targets := make([]sql.NullString, len(columns)), make([]any, len(columns))
		for i := range values {
			targets[i] = &values[i]
		}
		err = rows.Scan(targets...)
		row := make([]string, len(values))
		for i, value := range values {
			if row[i] = value.String; !value.Valid {
				row[i] = "null"
			}
		}
		table = append(table, row)
	}
	return columns, table, cmp.Or(err, rows.Err())
}
