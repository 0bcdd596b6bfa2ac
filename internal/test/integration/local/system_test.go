//go:build integration

package local

import (
	"context"
	"database/sql"
	"errors"
	"io"
	"log/slog"
	"net/http"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"go.uber.org/goleak"

	"github.com/assent-tx/assent"
	"github.com/assent-tx/assent/assenttest"
	"github.com/assent-tx/assent/internal/agent"
	"github.com/assent-tx/assent/internal/agent/mysql"
	"github.com/assent-tx/assent/internal/agent/postgres"
	"github.com/assent-tx/assent/internal/protocol/localcommit"
	"github.com/assent-tx/assent/internal/test/support/mysqltest"
	"github.com/assent-tx/assent/internal/test/support/pgtest"
	"github.com/assent-tx/assent/internal/test/support/porttest"
	"github.com/assent-tx/assent/internal/test/support/testkit"
	"github.com/assent-tx/assent/participant"
)

//tiers:slowrace
func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// server is a database server with default settings.
type server struct {
	driver, action, table string
	query                 func(ctx context.Context, database string, statements ...string) (string, error)
	dsn                   func(user, database string) string
	settings              func(dsn string) agent.Opener
	admin, adminDatabase  string

	grantApp, grantAgent []string // what the guide requires of the users app and agent, in the database shop
	uninstall            []string // drops the table of marks and the routine

	hideMarks, restoreMarks []string // move the table of marks away, and back

	requireStandby, dropStandby []string // that standby never connects
	countWaiting                string   // the sessions that wait for it
	readOnly, readWrite         []string
}

func postgreSQLServer(pg *pgtest.Cluster) *server {
	const reload = `SELECT pg_reload_conf()`
	return &server{
		driver: "pgx", action: localcommit.PostgreSQLCheck, table: "assent_local.decision", query: pg.Query, admin: "postgres", adminDatabase: "postgres",
		dsn: func(user, database string) string { return pg.DSN(database) + "&user=" + user },
		settings: func(dsn string) agent.Opener {
			s := &postgres.Settings{Connection: agent.Connection{DSN: dsn}}
			s.AllowSQL, s.Isolation = true, "read committed" // for atShop
			return s
		},

		grantApp:   []string{`GRANT SELECT ON assent_watermark TO app`, `GRANT INSERT ON assent_local.decision TO app`},
		grantAgent: []string{`GRANT SELECT, INSERT, UPDATE, DELETE ON ALL TABLES IN SCHEMA public, assent_local TO agent`},
		uninstall:  []string{`DROP SCHEMA assent_local CASCADE`},

		hideMarks:    []string{`ALTER SCHEMA assent_local RENAME TO hidden`},
		restoreMarks: []string{`ALTER SCHEMA hidden RENAME TO assent_local`},

		requireStandby: []string{`ALTER SYSTEM SET synchronous_standby_names = 'absent'`, reload},
		dropStandby:    []string{`ALTER SYSTEM RESET synchronous_standby_names`, reload},
		countWaiting:   `SELECT count(*) FROM pg_stat_activity WHERE wait_event = 'SyncRep' AND datname = 'checks'`,
		readOnly:       []string{`ALTER SYSTEM SET default_transaction_read_only = on`, reload},
		readWrite:      []string{`ALTER SYSTEM RESET default_transaction_read_only`, reload},
	}
}

func TestPostgreSQLLocalCommits(t *testing.T) {
	t.Parallel()
	pg := pgtest.Start(t, "max_prepared_transactions = 0")
	s := start(t, postgreSQLServer(pg))
	t.Run("the guide's order is paid", s.guideOrder)
	t.Run("native pgx commits, but not in a savepoint", s.nativePgx)
	t.Run("a read-only RunLocal needs no key", s.readOnlyWithKey)
	t.Run("a COMMIT that the server rejects aborts", s.rejectedCommit)
	t.Run("a deferred constraint fails before anything is submitted", s.deferredConstraint)
	t.Run("Commit prepares no statement", func(t *testing.T) { s.unpreparedStatements(t, pg) })
	t.Run("an order needs few round trips", s.statementsOfAnOrder)
	t.Run("reserving first needs few round trips", s.statementsOfWork)
	t.Run("hand-written adapters need no more than the mark", s.handWrittenAdapters)
	t.Run("an order does not wait for a voter that is down", s.voterOutage)
	t.Run("orders are rejected while their agent is down", s.deciderOutage)
	t.Run("a check that starves behind a pooler is a finding", func(t *testing.T) { s.starvedCheck(t, pg) })
	t.Run("checks work behind a pooler", func(t *testing.T) { s.checks.behindPooler(t, pg) })
	t.Run("an open mark is no failure under a short statement_timeout", s.checks.shortStatementTimeout)
	t.Run("the check uses the key whatever the statistics say", s.checks.usesTheKey)
	t.Run("a prepare on a default server votes no", s.prepareVotesNo)
	t.Run("a mark names a wrong search path", s.wrongSearchPath)
	t.Run("the clean-up spares a neighbor's marks", s.neighbors)
	t.Run("the clean-up reports that it fails", s.failingCleanup)
	s.run(t)
}

func TestMySQLLocalCommits(t *testing.T) {
	t.Parallel()
	my := mysqltest.Start(t, mysqltest.Options{Binlog: true})
	set := "SET GLOBAL rpl_semi_sync_master_"
	if !my.MariaDB {
		set = "SET GLOBAL rpl_semi_sync_source_"
		testkit.NoError(t, my.SQL(t.Context(), "", `INSTALL PLUGIN rpl_semi_sync_source SONAME 'semisync_source.so'`))
	}
	s := start(t, &server{
		driver: "mysql", action: localcommit.MySQLCheck, table: "assent_v1_decision", query: my.Query, admin: "root",
		dsn:      func(user, database string) string { return user + "@tcp(" + my.Address + ")/" + database },
		settings: func(dsn string) agent.Opener { return &mysql.Settings{Connection: agent.Connection{DSN: dsn}} },

		grantApp: []string{
			`GRANT SELECT ON assent_watermark TO app`, `GRANT INSERT ON assent_v1_decision TO app`, `GRANT EXECUTE ON PROCEDURE assent_v1_mark TO app`,
			`GRANT CREATE TEMPORARY TABLES ON shop.* TO app`, // only for RunLocal
		},
		grantAgent: []string{`GRANT SELECT, INSERT, UPDATE, DELETE, EXECUTE ON shop.* TO agent`},
		uninstall:  []string{`DROP PROCEDURE assent_v1_mark`, `DROP TABLE assent_v1_decision`},

		hideMarks:    []string{`RENAME TABLE assent_v1_decision TO hidden`},
		restoreMarks: []string{`RENAME TABLE hidden TO assent_v1_decision`},

		requireStandby: []string{set + "timeout = 3600000", set + "enabled = ON"},
		dropStandby:    []string{set + "enabled = OFF"},
		countWaiting:   `SELECT count(*) FROM information_schema.processlist WHERE state LIKE '%semi-sync ACK%' AND db = 'checks'`,
		readOnly:       []string{`SET GLOBAL read_only = ON`},
		readWrite:      []string{`SET GLOBAL read_only = OFF`},
	})
	t.Run("an ignored deadlock pays nothing", s.ignoredDeadlock)
	t.Run("reserving first pays nothing after an ignored deadlock", s.ignoredDeadlockInWork)
	t.Run("a commit that is repeated without its work pays nothing", s.repeatedCommit)
	t.Run("an agent that lacks a privilege offers no check", s.missingPrivilege)
	t.Run("checks work with one statement in each request", s.checks.withoutMultiStatements)
	t.Run("a sweep recreates the procedure", func(t *testing.T) {
		s.sql(t, "checks", `DROP PROCEDURE assent_v1_mark`)
		testkit.NoError(t, s.checks.sweep(t.Context()))
		if !s.checks.commit(t, assent.NewID()) {
			t.Error("the mark failed")
		}
	})
	s.run(t)
}

// system has a coordinator, a fake bank and the database shop. Its application and its agent may create nothing.
type system struct {
	*server
	*assenttest.Coordinator
	bank      *assenttest.Service
	db        *sql.DB // a pool of one connection, so that a transaction that is left open blocks the next
	stopAgent func()
	checks    *checks
	agentLog  testkit.LogBuffer
}

func start(t *testing.T, on *server) *system {
	s := &system{server: on, Coordinator: assenttest.Start(t)}
	s.bank = s.Service("bank")
	s.sql(t, s.adminDatabase, `CREATE DATABASE shop`, `CREATE DATABASE checks`, `CREATE USER app`, `CREATE USER agent`)
	const orders = `CREATE TABLE orders (id varchar(64) PRIMARY KEY)`
	s.sql(t, "shop", orders, `GRANT SELECT, INSERT ON orders TO app`)
	s.sql(t, "checks", orders)
	s.openAgent(t, "shop-db", "shop").Close()
	s.sql(t, "shop", s.grantApp...)
	s.sql(t, "shop", s.grantAgent...)
	s.db = s.open(t, "app", "shop")
	s.db.SetMaxOpenConns(1)
	s.stopAgent = s.startAgent(t, "shop-db")
	s.checks = newChecks(t, on, "checks")
	return s
}

func (s *system) run(t *testing.T) {
	t.Run("an order has its payment and its message", s.commits)
	t.Run("a refusal rolls the order back", s.refusal)
	t.Run("a replay rolls the second order back", s.replay)
	t.Run("a retry after an early return pays nothing", s.retryAfterEarlyReturn)
	t.Run("bad input names its cause and commits nothing", s.badInput)
	t.Run("the check decides after a failed step", s.failedSteps)
	t.Run("a lost response is never taken for an outcome", s.lostResponses)
	t.Run("a commit can return at its decision", s.decidedCommit)
	t.Run("a confirm that hangs does not hide the commit", s.hangingConfirm)
	t.Run("a panic rolls the order back", s.panics)
	t.Run("locks are held until the decision", s.locks)
	t.Run("added operations survive exactly as their local work does", s.randomSavepoints)
	t.Run("the savepoint scenarios of all SDKs", s.savepointScenarios)
	t.Run("a failure in RunLocal stores nothing", s.failedRuns)
	t.Run("RunLocal commits once under a key without operations", s.keyWithoutOperations)
	t.Run("RunLocal commits one of two concurrent deliveries", s.concurrentDeliveries)
	t.Run("a retry of RunLocal may find its work done", s.retryFindsOrder)
	t.Run("a retry of RunLocal may have a stored id", s.retryWithStoredID)
	t.Run("RunLocal takes a key that an open transaction releases", s.holderAborts)
	t.Run("BeforeCommit stores a result", s.storesResult)
	t.Run("BeforeCommit cannot change what was submitted", s.misusedCallback)
	t.Run("reserving first passes the results, and runs nothing for a refusal or a duplicate", s.reservesFirst)
	t.Run("reserving first follows the scenarios of all SDKs", s.reserveFirstScenarios)
	t.Run("reserving first cancels at once after any failure", s.failedWork)
	t.Run("reserving first commits one of two calls with the same id", s.sameIDTwice)
	t.Run("a call that continues another reports its stale place in the order", s.inheritedOrder)
	t.Run("reserving first frees its connection before the commit request", s.connectionReturns)
	t.Run("reserving first gives up when the timeouts do", s.lateWork)
	t.Run("a function that hangs loses its transaction", s.hungWork)
	t.Run("reserving first beside Commit costs only a timeout", s.oppositeOrders)
	t.Run("verify lists a lost local commit", s.lostCommit)
	t.Run("verify names an abort whose local transaction has committed", s.wrongAbort)
	t.Run("an agent that cannot use the marks is a finding", s.unusableMarks)
	t.Run("a missing table of marks is reported, and not created again", s.missingMarks)
	t.Run("an upgraded agent starts without the right to create", s.upgradedAgent)

	t.Run("marks and checks follow the transition table", s.checks.transitions)
	t.Run("a check does not wait for an open transaction", s.checks.openTransaction)
	t.Run("concurrent checks each get their own result", s.checks.concurrentChecks)
	t.Run("a committed order's check takes one round trip", s.checks.roundTrips)
	t.Run("a late mark fails at every isolation level", s.checks.lateMark)
	t.Run("a second mark undoes the first", s.checks.secondMark)
	t.Run("racing marks and checks agree", s.checks.races)
	t.Run("a check waits for the standby", s.checks.standby)
	t.Run("only forgotten rows that say yes are deleted", s.checks.deletion)
	t.Run("the clean-up reads the rows that say no only once", s.cleanupKeepsItsProgress)
	t.Run("a read-only server decides nothing", s.checks.readOnlyServer)
}

func (s *server) sql(t *testing.T, database string, statements ...string) string {
	t.Helper()
	rows, err := s.query(t.Context(), database, statements...)
	testkit.NoError(t, err)
	return strings.TrimSpace(rows)
}

func (s *server) open(t *testing.T, user, database string) *sql.DB {
	db, err := sql.Open(s.driver, s.dsn(user, database))
	testkit.NoError(t, err)
	t.Cleanup(func() { db.Close() })
	return db
}

// openAgent returns an administrator's agent that neither listens nor registers.
func (s *server) openAgent(t *testing.T, service, database string) *agent.Agent {
	unused := "http://" + porttest.Address(t)
	settings := &agent.Settings{Service: service, Coordinator: unused, Database: s.settings(s.dsn(s.admin, database))}
	a, err := agent.Open(t.Context(), settings, unused, nil, slog.New(slog.NewTextHandler(t.Output(), nil)))
	testkit.NoError(t, err)
	return a
}

// startAgent returns once an agent of the shop has registered.
func (s *system) startAgent(t *testing.T, service string) (stop func()) {
	return s.startAgentOf(t, service, s.settings(s.dsn("agent", "shop")))
}

func (s *system) startAgentOf(t *testing.T, service string, database agent.Opener) (stop func()) {
	ctx, cancel := context.WithCancel(t.Context())
	t.Cleanup(cancel)
	settings := &agent.Settings{Service: service, Listen: "127.0.0.1:0", Coordinator: s.URL, Database: database}
	a, err := agent.Start(ctx, settings, &agent.Process{
		Registry: prometheus.NewRegistry(), Logger: slog.New(slog.NewTextHandler(io.MultiWriter(t.Output(), &s.agentLog), nil)),
		Guard: func(h http.Handler, _ string) http.Handler { return h },
	})
	testkit.NoError(t, err)
	ended := make(chan error, 1)
	go func() { ended <- a.Run(ctx) }()
	stop = sync.OnceFunc(func() {
		cancel()
		testkit.NoError(t, <-ended)
	})
	t.Cleanup(stop)
	testkit.Await(t, "the agent has registered", func() bool {
		return strings.Contains(s.request(t, http.MethodGet, "/v1/services/"+service), `"identity"`)
	})
	return stop
}

func (s *system) request(t *testing.T, method, path string) string {
	return s.send(t, method, path, "")
}

func (s *system) send(t *testing.T, method, path, content string) string {
	_, body := testkit.Send(t.Context(), t, method, s.URL+path, content)
	return body
}

func insertOrder(id string) string { return `INSERT INTO orders VALUES ('` + id + `')` }

// begin returns an open transaction that has inserted a new order.
func begin(t *testing.T, db *sql.DB, level sql.IsolationLevel) (tx *sql.Tx, order string) {
	t.Helper()
	order = assent.NewID()
	tx, err := db.BeginTx(t.Context(), &sql.TxOptions{Isolation: level})
	testkit.NoError(t, err)
	_, err = tx.ExecContext(t.Context(), insertOrder(order))
	testkit.NoError(t, err)
	return tx, order
}

// order begins an order. No timeout comes to the aid of a client that omits a request.
func (s *system) order(t *testing.T) (local assent.LocalTx, order string) {
	t.Helper()
	tx, order := begin(t, s.db, sql.LevelDefault)
	local = assent.Local("shop-db", tx)
	local.IdleTimeout = 10 * time.Minute
	return local, order
}

func payment(order string) assent.Submission {
	return assent.Submission{Timeout: 10 * time.Minute, Operations: []assent.Operation{{Service: "bank", Payload: order}}}
}

func atShop(statement string) assent.Operation {
	return assent.Operation{Service: "shop-db", Payload: map[string]any{"statements": []any{map[string]string{"sql": statement}}}}
}

// want waits until the bank has nothing prepared, and counts an order's rows and payments.
func (s *system) want(t *testing.T, order string, rows, payments int) {
	t.Helper()
	var got [2]int
	testkit.Await(t, "the order has ended", func() bool {
		prepared := func(b assenttest.Branch) bool { return b.Outcome == participant.OutcomePrepared }
		return s.db.Stats().InUse == 0 && !slices.ContainsFunc(s.bank.Branches(), prepared)
	})
	testkit.NoError(t, s.db.QueryRowContext(t.Context(), `SELECT count(*) FROM orders WHERE id = '`+order+`'`).Scan(&got[0]))
	for _, b := range s.bank.Branches() {
		if b.Outcome == participant.OutcomeCommitted && strings.Contains(string(b.Payloads[0]), order) {
			got[1]++
		}
	}
	if want := [2]int{rows, payments}; got != want {
		t.Errorf("rows and payments = %v, want %v", got, want)
	}
}

func wantError(t *testing.T, err error, text string) {
	t.Helper()
	if err == nil || !strings.Contains(err.Error(), text) {
		t.Errorf("error = %v, want one with %q", err, text)
	}
}

// wantKind checks which of the client's error types err wraps.
func wantKind(t *testing.T, err error, want string) {
	t.Helper()
	var kinds []string
	for kind, target := range map[string]any{
		"aborted": new(*assent.AbortedError), "rejected": new(*assent.Error), "replayed": new(*assent.ReplayedError),
		"unknown": new(*assent.UnknownOutcomeError), "lost": new(*assent.LocalCommitLostError),
	} {
		if errors.As(err, target) {
			kinds = append(kinds, kind)
		}
	}
	if err == nil {
		kinds = []string{"committed"}
	}
	if !slices.Equal(kinds, []string{want}) {
		t.Errorf("result = %v (%v), want %s", kinds, err, want)
	}
}
