//go:build integration

package joint

import (
	"bytes"
	"context"
	"database/sql"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	gomysql "github.com/go-sql-driver/mysql"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/stdlib"
	"github.com/prometheus/client_golang/prometheus"
	"go.uber.org/goleak"

	"github.com/assent-tx/assent"
	"github.com/assent-tx/assent/assenttest"
	"github.com/assent-tx/assent/internal/agent"
	"github.com/assent-tx/assent/internal/agent/mysql"
	"github.com/assent-tx/assent/internal/agent/postgres"
	"github.com/assent-tx/assent/internal/protocol/joint"
	"github.com/assent-tx/assent/internal/test/support/jointtest"
	"github.com/assent-tx/assent/internal/test/support/mysqltest"
	"github.com/assent-tx/assent/internal/test/support/pgtest"
	"github.com/assent-tx/assent/internal/test/support/proxytest"
	"github.com/assent-tx/assent/internal/test/support/testkit"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

const (
	createEntries = `CREATE TABLE entry (id varchar(64) PRIMARY KEY)`
	readCommitted = "READ COMMITTED"
)

func TestJointCommitsOnPostgreSQLAndMySQL(t *testing.T) {
	t.Parallel()
	s := start(t)
	a, b, c := s.postgreSQL(t, "a"), s.postgreSQL(t, "b"), s.postgreSQL(t, "c")
	my := s.mySQL(t, "my")
	for _, order := range [][]*database{{a, b, c}, {b, c, a}, {c, a, b}, {my, a, b}} {
		t.Run("a pod stops at every step while "+order[0].Service+" decides", func(t *testing.T) { s.stopsAtEveryLevel(t, order) })
	}
	for _, decider := range []*database{a, my} {
		t.Run(decider.Service, func(t *testing.T) {
			t.Run("a late PREPARE is rolled back", func(t *testing.T) { s.latePrepare(t, decider, b) })
			t.Run("the check replaces a lost response to COMMIT", func(t *testing.T) { s.lostResponse(t, decider, b) })
			t.Run("the watermark strands no branch", func(t *testing.T) { s.watermark(t, decider, b) })
			t.Run("a probe records that there are marks", func(t *testing.T) { s.probeArmsMarksMissing(t, decider) })
			t.Run("the decider's guard", func(t *testing.T) { s.deciderGuard(t, decider) })
		})
	}
	t.Run("an open mark keeps its branch", func(t *testing.T) { s.openMark(t, a, b) })
	t.Run("branches that cannot end are reported, and delay no other", func(t *testing.T) { s.stuckBranches(t, a, b, c) })
	t.Run("a waiting table lock stops no recovery", func(t *testing.T) { s.waitingTableLock(t, a, b) })
	t.Run("many branches end", func(t *testing.T) { s.manyBranches(t, a, b) })
	t.Run("a branch's guard", func(t *testing.T) { s.branchGuard(t, a, b) })
	t.Run("the guard of the marks' table", func(t *testing.T) { s.marksGuard(t, a) })
	t.Run("deferred constraints precede the mark", func(t *testing.T) { s.deferredConstraints(t, a, b) })
	t.Run("the MySQL guard", func(t *testing.T) { s.mySQLGuard(t, my) })
	if my.mariaDB {
		t.Run("MariaDB never prepares", func(t *testing.T) { s.mariaDBNeverPrepares(t, my) })
	}
	t.Run("a probe finds a wrong setup", func(t *testing.T) { s.wrongSetups(t, a) })
	t.Run("two schemas share a database", s.twoSchemas)
	t.Run("behind a pooler", s.behindPooler)
	t.Run("with a synchronous standby", func(t *testing.T) { s.withStandby(t, a) })
}

// system is a node and a PostgreSQL server. Its agents recover only while a test wants them to.
type system struct {
	*assenttest.Coordinator
	pod        jointtest.Pod
	pg         *pgtest.Cluster
	recovering atomic.Bool

	marksInterval time.Duration // of the agents that start later; 0 is the default
	sweepInterval time.Duration // likewise
}

// database is a database with an agent, which a pod has probed.
type database struct {
	jointtest.Database
	agent     *agent.Server
	mySQL     bool
	mariaDB   bool
	stopAgent func()

	agentPath, podPath *proxytest.Proxy // lead to the server
	frozen             atomic.Bool      // the agent gets no response from the server
	warnings           atomic.Int32     // that the pod has received
}

func start(t *testing.T) *system {
	s := &system{Coordinator: assenttest.Start(t), pg: pgtest.Start(t, "max_connections = 200")}
	s.pod = jointtest.NewPod(t, s.URL)
	s.Service("bank")
	return s
}

func address(port int) string { return fmt.Sprint("127.0.0.1:", port) }

func postgreSQLDSN(address, name string) string {
	return "postgres://postgres@" + address + "/" + name + "?sslmode=disable"
}

// postgreSQL creates a database that has the name of its service.
func (s *system) postgreSQL(t *testing.T, service string) *database {
	testkit.NoError(t, s.pg.SQL(t.Context(), "postgres", "CREATE DATABASE "+service))
	return s.attach(t, service, address(s.pg.Port), service, "")
}

// attach starts an agent for an existing PostgreSQL database. options are appended to the DSN.
func (s *system) attach(t *testing.T, service, server, name, options string) *database {
	d := &database{podPath: proxytest.New(t, server)}
	d.agentPath = proxytest.Intercept(t, server, func(ctx context.Context, _ io.Writer) proxytest.Filter {
		return func(toServer bool, chunk []byte) proxytest.Verdict {
			listing := toServer && bytes.Contains(chunk, []byte("'"+joint.Prefix+"'"))
			for ctx.Err() == nil && t.Context().Err() == nil && (d.frozen.Load() || listing && !s.recovering.Load()) {
				time.Sleep(5 * time.Millisecond)
			}
			return proxytest.Forward
		}
	})
	db := d.open(t, postgreSQLDSN(d.podPath.Address, name)+options)
	s.join(t, d, service, db, &postgres.Settings{DSN: postgreSQLDSN(d.agentPath.Address, name) + options})
	return d
}

// open returns a pool for a pod, which counts the server's warnings.
func (d *database) open(t *testing.T, dsn string) *sql.DB {
	config := testkit.Value(pgx.ParseConfig(dsn))(t)
	config.DefaultQueryExecMode = pgx.QueryExecModeExec // for a pooler
	config.OnNotice = func(*pgconn.PgConn, *pgconn.Notice) { d.warnings.Add(1) }
	db := stdlib.OpenDB(*config)
	t.Cleanup(func() { db.Close() })
	return db
}

func (s *system) mySQL(t *testing.T, service string) *database {
	return s.decidingMySQL(t, service, mysqltest.Start(t, mysqltest.Options{}))
}

func (s *system) decidingMySQL(t *testing.T, service string, server *mysqltest.Server) *database {
	name := server.Database(t)
	d := &database{mySQL: true, mariaDB: server.MariaDB, podPath: proxytest.New(t, server.Address)}
	db := testkit.Value(sql.Open("mysql", "root@tcp("+d.podPath.Address+")/"+name))(t)
	t.Cleanup(func() { db.Close() })
	s.join(t, d, service, db, &mysql.Settings{DSN: server.DSN(name)})
	return d
}

// join starts the agent of d, and probes d.
func (s *system) join(t *testing.T, d *database, service string, db *sql.DB, opener agent.Opener) {
	testkit.Value(db.ExecContext(t.Context(), createEntries))(t)
	s.startAgent(t, d, service, opener)
	d.Database = s.pod.Join(t, service, db)
}

func (s *system) startAgent(t *testing.T, d *database, service string, opener agent.Opener) {
	settings := &agent.Settings{Service: service, Listen: "127.0.0.1:0", Coordinator: s.URL, Database: opener, JointInterval: 20 * time.Millisecond}
	settings.JointMarksInterval, settings.SweepInterval = s.marksInterval, s.sweepInterval
	ctx, cancel := context.WithCancel(t.Context())
	server := testkit.Value(agent.Start(ctx, settings, &agent.Process{
		Registry: prometheus.NewRegistry(), Logger: slog.New(slog.NewTextHandler(t.Output(), &slog.HandlerOptions{Level: slog.LevelWarn})),
		Guard: func(h http.Handler, _ string) http.Handler { return h },
	}))(t)
	var running sync.WaitGroup
	running.Go(func() {
		if err := server.Run(ctx); err != nil {
			t.Errorf("the agent of %s: %v", service, err)
		}
	})
	d.agent, d.stopAgent = server, func() {
		cancel()
		running.Wait()
	}
	t.Cleanup(d.stopAgent)
}

// recoverUntil lets the agents recover until done.
func (s *system) recoverUntil(t *testing.T, what string, done func() bool) {
	t.Helper()
	s.recovering.Store(true)
	defer s.recovering.Store(false)
	testkit.Await(t, what, done)
}

// recoverAll lets the agents recover until no branch is prepared in the databases.
func (s *system) recoverAll(t *testing.T, databases ...*database) {
	t.Helper()
	s.recoverUntil(t, "no branch is prepared", func() bool {
		return !slices.ContainsFunc(databases, func(d *database) bool { return d.prepared(t) > 0 })
	})
}

func (d *database) exec(t *testing.T, statements ...string) {
	t.Helper()
	for _, statement := range statements {
		testkit.Value(d.DB.ExecContext(context.WithoutCancel(t.Context()), statement))(t) // also in a cleanup
	}
}

func (d *database) count(t *testing.T, from string) (n int) {
	t.Helper()
	testkit.NoError(t, d.DB.QueryRowContext(t.Context(), "SELECT count(*) FROM "+from).Scan(&n))
	return n
}

func (d *database) prepared(t *testing.T) (n int) {
	t.Helper()
	if !d.mySQL {
		return d.count(t, "pg_prepared_xacts WHERE database = current_database()")
	}
	rows := testkit.Value(d.DB.QueryContext(t.Context(), "XA RECOVER"))(t)
	defer rows.Close()
	for rows.Next() {
		var data string
		if testkit.NoError(t, rows.Scan(new(int), new(int), new(int), &data)); d.Qualifier != "" && strings.Contains(data, d.Qualifier) {
			n++
		}
	}
	testkit.NoError(t, rows.Err())
	return n
}

// causeOf returns why the agent cannot end a branch, or "".
func (d *database) causeOf(id string) joint.Cause {
	for _, stuck := range d.agent.StuckJoint() {
		if stuck.ID == id {
			return stuck.Cause
		}
	}
	return ""
}

// entry is a joint commit that inserts the same row in each of its databases. The first database decides.
type entry struct {
	*jointtest.Commit
	key       string
	databases []*database
}

func begin(t *testing.T, level string, databases ...*database) *entry {
	t.Helper()
	return newEntry(databases...).begin(t, level)
}

func (e *entry) begin(t *testing.T, level string) *entry {
	t.Helper()
	e.Begin(t, level, `INSERT INTO entry VALUES ('`+e.key+`')`)
	return e
}

func newEntry(databases ...*database) *entry {
	e := &entry{key: assent.NewID(), databases: databases}
	var branches []jointtest.Database
	for _, d := range databases[1:] {
		branches = append(branches, d.Database)
	}
	e.Commit = jointtest.New(databases[0].Database, branches...)
	return e
}

// prepared returns an entry that waits for its decision.
func prepared(t *testing.T, databases ...*database) *entry {
	t.Helper()
	e := begin(t, readCommitted, databases...)
	for _, b := range e.Branches {
		testkit.NoError(t, e.Prepare(t.Context(), b))
	}
	return e
}

// abandoned returns an entry whose pod has died just before its decision, or just after it.
func abandoned(t *testing.T, decided bool, databases ...*database) *entry {
	t.Helper()
	e := prepared(t, databases...)
	if decided {
		testkit.NoError(t, e.Decide(t.Context()))
	}
	e.Die()
	return e
}

// want checks that every database has the row, or that none has.
func (e *entry) want(t *testing.T, committed bool) {
	t.Helper()
	for _, d := range e.databases {
		if found := d.count(t, `entry WHERE id = '`+e.key+`'`) == 1; found != committed {
			t.Errorf("%s has the row of %s: %t, want %t", d.Service, e.ID, found, committed)
		}
	}
}

func (s *system) wantCheck(t *testing.T, e *entry, want joint.Cause) {
	t.Helper()
	if check := testkit.Value(s.pod.Check(t.Context(), e.Decider, e.ID, false))(t); check.Cause != want || check.Ruling != want.Ruling(false) {
		t.Errorf("check = %+v, want %s", check, want)
	}
}

func sqlState(err error) string {
	if pg, ok := errors.AsType[*pgconn.PgError](err); ok {
		return pg.Code
	}
	if my, ok := errors.AsType[*gomysql.MySQLError](err); ok {
		return string(my.SQLState[:])
	}
	return ""
}

func wantState(t *testing.T, err error, state, text string) {
	t.Helper()
	if sqlState(err) != state || !strings.Contains(fmt.Sprint(err), text) {
		t.Errorf("error = %v, want SQLSTATE %s with %q", err, state, text)
	}
}
