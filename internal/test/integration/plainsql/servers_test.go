//go:build integration

package plainsql

import (
	"crypto/rand"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/assent-tx/assent/internal/test/support/mysqltest"
	"github.com/assent-tx/assent/internal/test/support/pgtest"
	"github.com/assent-tx/assent/internal/test/support/testkit"
)

// server is a database server, as an agent reaches it.
type server struct {
	trait
	*dialect
	cases      []*sqlCase
	references *references
	// create makes an empty database. The agent uses dsn, which may lead to a pooler.
	create func(t *testing.T) (dsn, directDSN string)
}

// dialect is what the suite itself does differently on PostgreSQL and MySQL.
type dialect struct {
	agentKind, driver string
	driverOptions     string // appended to a DSN
	schema            string // besides commonSchema
	beginReset        string
	restartSequence   string
	lockWaits         string // a query whose last column grows when a statement waits for a row
	holdTable         string
	shortTimeouts     []string // the flags of an impatient agent
	// script returns SQL that makes fireScript run the statements.
	script func(statements []string) string
}

// commonSchema has the tables that all cases use. A case begins with two accounts of 100, and an empty log.
const commonSchema = `CREATE TABLE account (id int PRIMARY KEY, n int NOT NULL); CREATE TABLE log (v varchar(200));
	CREATE TABLE item (id int PRIMARY KEY, stock int NOT NULL); INSERT INTO item VALUES (1, 1000000);`

// fireScript is the plain form of a give, and of the expiry of a hold.
const fireScript = `UPDATE item SET stock = stock + 1 WHERE id = 1`

var postgresDialect = &dialect{
	agentKind: "postgres", driver: "pgx", driverOptions: "&default_query_exec_mode=simple_protocol",
	schema: `CREATE SEQUENCE number;
		CREATE FUNCTION script() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RETURN NULL; END';
		CREATE TRIGGER run_script AFTER UPDATE ON item FOR EACH ROW WHEN (NEW.stock > OLD.stock) EXECUTE FUNCTION script();`,
	beginReset:      `BEGIN; SET LOCAL synchronous_commit = off;`,
	restartSequence: `SELECT setval('number', 1, false)`,
	lockWaits:       `SELECT count(*) FROM pg_stat_activity WHERE datname = current_database() AND wait_event_type = 'Lock'`,
	holdTable:       "assent_change.hold",
	shortTimeouts:   []string{"--lock-timeout=50ms", "--statement-timeout=400ms"},
	script: func(statements []string) string {
		return `CREATE OR REPLACE FUNCTION script() RETURNS trigger LANGUAGE plpgsql AS $script$ BEGIN EXECUTE $s$` +
			strings.Join(statements, `$s$; EXECUTE $s$`) + `$s$; RETURN NULL; END $script$`
	},
}

var mysqlDialect = &dialect{
	// Like the agent, the plain transactions count the rows that match.
	agentKind: "mysql", driver: "mysql", driverOptions: "?multiStatements=true&clientFoundRows=true",
	schema: `CREATE PROCEDURE script() DO 0;
		CREATE TRIGGER run_script AFTER UPDATE ON item FOR EACH ROW IF NEW.stock > OLD.stock THEN CALL script(); END IF;`,
	beginReset:      `BEGIN;`,
	restartSequence: `ALTER SEQUENCE number RESTART`,
	lockWaits:       `SHOW GLOBAL STATUS LIKE 'Innodb_row_lock_waits'`,
	holdTable:       "assent_v1_hold",
	shortTimeouts:   []string{"--lock-timeout=1s"},
	script: func(statements []string) string {
		body := ""
		for _, s := range statements {
			if strings.HasPrefix(s, "SELECT") { // a trigger cannot return rows
				s = "SET @result = (" + s + ")"
			}
			body += s + ";\n"
		}
		return "DROP PROCEDURE script; CREATE PROCEDURE script() BEGIN " + body + "END"
	},
}

// catchesTimeouts matches the handlers that make an agent treat its whole database with more care.
var catchesTimeouts = regexp.MustCompile("WHEN (OTHERS|object_not_in_prerequisite_state)")

// startPostgreSQL returns the variants of one server, by name.
func startPostgreSQL(t *testing.T) map[string]*server {
	cluster := pgtest.Start(t, "jit = off")
	testkit.NoError(t, cluster.SQL(t.Context(), "postgres", "CREATE ROLE tenant"))
	shared := new(references)
	variant := func(traits trait, dsn func(string) string) *server {
		cases := slices.DeleteFunc(slices.Concat(commonCases, postgresCases), func(c *sqlCase) bool {
			return traits.has(noHandlers) && catchesTimeouts.MatchString(c.schema)
		})
		return &server{postgreSQL | traits, postgresDialect, cases, shared, func(t *testing.T) (string, string) {
			name := "d" + strings.ToLower(rand.Text())
			testkit.NoError(t, cluster.SQL(t.Context(), "postgres", "CREATE DATABASE "+name))
			return dsn(name), cluster.DSN(name)
		}}
	}
	return map[string]*server{
		"direct":      variant(0, cluster.DSN),
		"no handlers": variant(noHandlers, cluster.DSN),
		"PgBouncer":   variant(pooled, cluster.Bouncer(t, "pool_mode = transaction").DSN),
	}
}

func startMySQL(t *testing.T, kind trait) *server {
	s := mysqltest.Start(t, mysqltest.Options{Flags: []string{"--innodb-sync-spin-loops=0"}})
	if s.MariaDB != (kind == mariaDB) {
		t.Fatalf("this test needs the other of MySQL and MariaDB: see %s", mysqltest.InstallationVariable)
	}
	var sequences []string
	if s.MariaDB {
		sequences = append(sequences, "CREATE SEQUENCE number NOCACHE")
	}
	return &server{kind, mysqlDialect, slices.Concat(commonCases, mysqlCases), new(references), func(t *testing.T) (string, string) {
		dsn := s.DSN(s.Database(t, sequences...))
		return dsn, dsn
	}}
}

// ways returns the ways that the server supports, with the server's traits added.
func (s *server) ways() (supported []way) {
	for _, w := range ways {
		if w.has(pooled) != s.has(pooled) || w.has(noHandlers) != s.has(noHandlers) {
			continue
		}
		if w.trait |= s.trait; outside(own|mariaDB, unjoined|postgreSQL)(w.trait) {
			supported = append(supported, w)
		}
	}
	return supported
}
