//go:build integration

package participant_test

import (
	"context"
	"database/sql"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/assent-tx/assent/internal/test/support/mysqltest"
	"github.com/assent-tx/assent/internal/test/support/testkit"
	"github.com/assent-tx/assent/participant"
	"github.com/assent-tx/assent/rm/rmtest"
)

// TestMySQL runs the tests that need MySQL or MariaDB on one server.
func TestMySQL(t *testing.T) {
	s := mysqltest.Start(t, mysqltest.Options{})
	type test struct {
		name string
		run  func(*testing.T, *mysqltest.Server)
	}
	t.Run("parallel", func(t *testing.T) {
		for _, tt := range []test{
			{"conformance", testMySQLConformance},
			{"conformance with two processes", testMySQLTwoProcesses},
			{"actions", testMySQLActions},
			{"instances", testMySQLInstances},
			{"inbox", testMySQLInbox},
			{"sessions are restored", testMySQLSessionsRestored},
			{"ignored deadlock", testMySQLIgnoredDeadlock},
			{"snapshot of an undo", testMySQLUndoTakesItsOwnSnapshot},
			{"abandoned statement", testMySQLAbandonedStatement},
			{"non-transactional table", testMySQLNonTransactional},
			{"Aria table", testMySQLAria},
			{"cleanup", testMySQLCleanup},
			{"Mark with an old snapshot", testMySQLMarkOldSnapshot},
			{"redaction", testMySQLRedaction},
			{"limited account", testMySQLLimitedAccount},
			{"dialects are not mixed", testMySQLDialectsNotMixed},
			{"a handler is bound", testMySQLHandlerIsBound},
			{"statement timeout", testMySQLStatementTimeout},
			{"example", testMySQLExample},
			{"XA rollback of a stuck session", testXAStuckSession},
			{"XA votes", testXAVotes},
			{"XA takeover", testXATakeover},
			{"XA connection limit", testXAConnectionLimit},
			{"XA listing", testXAListing},
			{"XA ended manually", testXAEndedManually},
			{"XA commit without effect", testXACommitWithoutEffect},
			{"XA lost responses", testXALostResponses},
		} {
			t.Run(tt.name, func(t *testing.T) {
				t.Parallel()
				tt.run(t, s)
			})
		}
	})
	for _, tt := range []test{ // these change or restart the server
		{"unsafe settings", testMySQLUnsafeSettings},
		{"server change", testMySQLServerChange},
		{"XA without detaching", testXAWithoutDetaching},
		{"XA during a backup", testXADuringBackup},
		{"XA cut connections", testXACutConnections},
		{"crash", testMySQLCrash},
		{"duplicates are durable", testMySQLDuplicatesAreDurable},
	} {
		t.Run(tt.name, func(t *testing.T) { tt.run(t, s) })
	}
}

// TestMySQLRoutines has a server of its own, because a procedure lifts the lock timeout of every database's participants.
func TestMySQLRoutines(t *testing.T) {
	s := mysqltest.Start(t, mysqltest.Options{})
	t.Run("search", func(t *testing.T) { testMySQLRoutineSearch(t, s) }) // first, while the server has no routines
	for name, run := range map[string]func(*testing.T, *mysqltest.Server){
		"procedure in an action":     testMySQLProcedureInAnAction,
		"procedure in an undo":       testMySQLProcedureInAnUndo,
		"procedure in a handler":     testMySQLProcedureInAHandler,
		"error after a procedure":    testMySQLErrorAfterAProcedure,
		"procedure rolls back first": testMySQLProcedureRollsBackFirst,
		"deadlock":                   testMySQLDeadlockBesideAProcedure,
		"swallowed XA error":         testMySQLSwallowedXAError,
		"calls during a procedure":   testMySQLCallsDuringAProcedure,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			run(t, s)
		})
	}
}

func TestMySQLWithBinlogRecoversAndRejectsUnsafeSettings(t *testing.T) {
	s := mysqltest.Start(t, mysqltest.Options{Binlog: true})
	t.Run("crash", func(t *testing.T) { testMySQLCrash(t, s) })
	t.Run("one-phase crash", func(t *testing.T) { testXAOnePhaseCrash(t, s) })
	t.Run("one-phase interrupted", func(t *testing.T) { testXAOnePhaseInterrupted(t, s) })
	t.Run("binlog turned on", func(t *testing.T) { testXABinlogTurnedOn(t, s) })
	t.Run("settings changed", func(t *testing.T) { testXASettingsChanged(t, s) })
	name := mysqlLedgerDatabase(t, s)
	expectRejected(t, s.Open(t, name+"?binlog_format=STATEMENT"), true, "binlog_format")
	mustSQL(t, s, "", "SET GLOBAL sync_binlog = 0")
	expectRejected(t, s.Open(t, name), true, "sync_binlog=0")
}

func mysqlTarget(db *sql.DB, xa bool, url string) rmtest.Target {
	target := ledgerTarget(func() *sql.DB { return db }, url)
	target.OneOpen = false
	target.Observe = func(marker string) json.RawMessage { return fmt.Appendf(nil, `{"entries":%q}`, marker) }
	if xa { // a prepared branch's row cannot be updated
		target.Reserved, target.NoTerms, target.NoTokens = nil, true, true
	}
	return target
}

func testMySQLConformance(t *testing.T, s *mysqltest.Server) {
	variable := "transaction_isolation"
	if s.MariaDB {
		variable = "tx_isolation"
	}
	for level, parameters := range map[sql.IsolationLevel]string{
		sql.LevelDefault:       "?charset=latin1&" + variable + "='READ-COMMITTED'", // for the immediate operations
		sql.LevelReadCommitted: "?interpolateParams=true&clientFoundRows=true&parseTime=true&sql_mode='ANSI,NO_BACKSLASH_ESCAPES'",
	} {
		t.Run(level.String(), func(t *testing.T) {
			eachMySQLDialect(t, func(t *testing.T, xa bool) {
				name := mysqlLedgerDatabase(t, s)
				var stop func()
				open := func() string {
					db := s.Open(t, name+parameters)
					db.SetMaxIdleConns(20)
					p := start(t, db, withMySQL(xa, func(c *participant.Config) { c.Isolation = level }))
					server := httptest.NewServer(p.Handler())
					stop = func() {
						server.CloseClientConnections()
						server.Close()
						p.Close()
						db.Close()
					}
					return server.URL
				}
				target := mysqlTarget(s.Open(t, name), xa, open())
				t.Cleanup(func() { stop() })
				target.Restart = func(context.Context) (string, error) {
					stop()
					return open(), nil
				}
				rmtest.Run(t, target)
			})
		})
	}
}

func testMySQLTwoProcesses(t *testing.T, s *mysqltest.Server) {
	eachMySQLDialect(t, func(t *testing.T, xa bool) {
		name := mysqlLedgerDatabase(t, s)
		handlers := []http.Handler{start(t, s.Open(t, name), withMySQL(xa)).Handler(), start(t, s.Open(t, name), withMySQL(xa)).Handler()}
		var turn atomic.Uint32
		server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			handlers[turn.Add(1)%2].ServeHTTP(w, r)
		}))
		t.Cleanup(server.Close)
		target := mysqlTarget(s.Open(t, name), xa, server.URL)
		target.Execute = false // an open branch lives in one process
		rmtest.Run(t, target)
	})
}

func testMySQLActions(t *testing.T, s *mysqltest.Server) {
	eachMySQLDialect(t, func(t *testing.T, xa bool) {
		eachAction(t, func(t *testing.T) *hotel {
			name := mysqlLedgerDatabase(t, s)
			return &hotel{
				open:   func(t *testing.T) *sql.DB { return s.Open(t, name) },
				config: withMySQL(xa, func(c *participant.Config) { c.Isolation = sql.LevelDefault }),
				create: `CREATE TABLE booking (room INT AUTO_INCREMENT PRIMARY KEY, guest TEXT NOT NULL)`, arg: "?", mysql: true,
			}
		})
	})
}

func testMySQLSessionsRestored(t *testing.T, s *mysqltest.Server) {
	eachMySQLDialect(t, func(t *testing.T, xa bool) {
		db := s.Open(t, mysqlLedgerDatabase(t, s)+"?innodb_lock_wait_timeout=7")
		db.SetMaxOpenConns(4)
		db.SetMaxIdleConns(4)
		settings := "CONCAT_WS(' ', @@autocommit, @@innodb_lock_wait_timeout, @@lock_wait_timeout, @@transaction_isolation, @@max_execution_time, RELEASE_ALL_LOCKS())"
		if s.MariaDB {
			settings = strings.NewReplacer("transaction_isolation", "tx_isolation", "max_execution_time", "max_statement_time").Replace(settings)
		}
		var before string
		if err := db.QueryRow(`SELECT ` + settings).Scan(&before); err != nil {
			t.Fatal(err)
		}
		p := start(t, db, withMySQL(xa, func(c *participant.Config) { c.StatementTimeout = time.Minute }))
		committed, rolledBack, open := newID(), newID(), newID()
		vote(t, p, prepareCall(committed, debit("a")), "yes")
		vote(t, p, prepareCall(rolledBack, debit("b")), "yes")
		finish(t, p, committed, participant.PhaseCommit, participant.OutcomeCommitted)
		finish(t, p, rolledBack, participant.PhaseRollback, participant.OutcomeRolledBack)
		vote(t, p, prepareCall(newID(), `{"account":"a","amount":-1000}`), "no")
		if x := retryCall(t, p.Execute, executeCall(open, 0, debit("c"))); !x.Executed {
			t.Errorf("execute: %+v", x)
		}
		p.Close()
		if stats := db.Stats(); stats.InUse != 0 || stats.Idle < 2 {
			t.Fatalf("connections were kept or closed: %+v", stats)
		}
		for range 4 {
			conn, err := db.Conn(t.Context())
			if err != nil {
				t.Fatal(err)
			}
			defer conn.Close()
			var after string
			if err := conn.QueryRowContext(t.Context(), `SELECT `+settings).Scan(&after); err != nil || after != before {
				t.Errorf("session has %q, %v; want %q", after, err, before)
			}
			if _, err := conn.ExecContext(t.Context(), `SET TRANSACTION READ WRITE`); err != nil { // fails in a transaction
				t.Error(err)
			}
		}
	})
}

// loseDeadlock makes tx the victim of a deadlock, which rolls it back, and ignores the error.
func loseDeadlock(ctx context.Context, t *testing.T, db *sql.DB, tx *sql.Tx) {
	other, err := db.BeginTx(ctx, nil)
	if err != nil {
		t.Error(err)
		return
	}
	defer func() { _ = other.Rollback() }()
	const lock = `INSERT INTO account VALUES (?, 0, 0) ON DUPLICATE KEY UPDATE balance = 1`
	_, err1 := tx.ExecContext(ctx, lock, "first")
	_, err2 := other.ExecContext(ctx, lock, "second")
	// The victim is the transaction that has written less.
	_, err3 := other.ExecContext(ctx, `INSERT INTO entry (amount) VALUES (0)`+strings.Repeat(", (0)", 100))
	done := make(chan error, 1)
	go func() {
		_, err := other.ExecContext(ctx, lock, "first")
		done <- err
	}()
	_, lost := tx.ExecContext(ctx, lock, "second")
	if err := errors.Join(err1, err2, err3, <-done); err != nil || !strings.Contains(fmt.Sprint(lost), "Deadlock") {
		t.Errorf("no deadlock: %v, %v", lost, err)
	}
}

// After a deadlock the server continues outside the transaction. Nothing written there may persist.
func testMySQLIgnoredDeadlock(t *testing.T, s *mysqltest.Server) {
	eachMySQLDialect(t, func(t *testing.T, xa bool) {
		db := s.Open(t, mysqlLedgerDatabase(t, s))
		p := start(t, db, withMySQL(xa, func(c *participant.Config) { c.LockTimeout = deadline },
			withWork(func(ctx context.Context, tx *sql.Tx, _ participant.Branch) ([]json.RawMessage, error) {
				loseDeadlock(ctx, t, db, tx)
				_, _ = tx.ExecContext(ctx, `INSERT INTO entry (account) VALUES ('after')`)
				return nil, nil
			})))
		vote(t, p, prepareCall(newID(), "1"), "no")
		expectCount(t, db, 0, `SELECT count(*) FROM entry`)
	})
}

// The server continues a statement whose client has gone, and keeps its locks.
func testMySQLAbandonedStatement(t *testing.T, s *mysqltest.Server) {
	eachMySQLDialect(t, func(t *testing.T, xa bool) {
		name := mysqlLedgerDatabase(t, s)
		db := s.Open(t, name)
		p := start(t, db, withMySQL(xa, withWork(func(ctx context.Context, tx *sql.Tx, _ participant.Branch) ([]json.RawMessage, error) {
			_, err := tx.ExecContext(ctx, `DO BENCHMARK(100000000000, SHA2('x', 256))`) // unlike SLEEP, it does not watch the connection
			return nil, err
		})))
		const running = `SELECT count(*) FROM information_schema.processlist WHERE db = DATABASE() AND info LIKE 'DO BENCH%'`
		transaction, done := newID(), make(chan error, 1)
		go func() {
			_, err := p.Prepare(t.Context(), of(prepareCall(transaction, "1")))
			done <- err
		}()
		awaitCount(t, db, 1, running)
		if o := retryCall(t, p.Finish, finishCall(transaction, participant.PhaseRollback)); o != participant.OutcomeRolledBack {
			t.Errorf("rollback: %s", o)
		}
		if err := <-done; !errors.Is(err, context.Canceled) {
			t.Errorf("the interrupted prepare: %v", err)
		}
		awaitCount(t, db, 0, running)
	})
}

func testMySQLStatementTimeout(t *testing.T, s *mysqltest.Server) {
	p := start(t, s.Open(t, mysqlLedgerDatabase(t, s)), withMySQL(true, func(c *participant.Config) { c.StatementTimeout = 1500 * time.Millisecond },
		withWork(func(ctx context.Context, tx *sql.Tx, _ participant.Branch) ([]json.RawMessage, error) {
			_, err := tx.ExecContext(ctx, `SELECT 1 FROM assent_cluster WHERE SLEEP(600)`)
			return nil, err
		})))
	if v, err := p.Prepare(t.Context(), of(prepareCall(newID(), "1"))); !strings.Contains(fmt.Sprint(err), "interrupted") {
		t.Errorf("got %+v, %v", v, err)
	}
}

func testMySQLExample(t *testing.T, s *mysqltest.Server) {
	db := s.Open(t, s.Database(t, walletSchema, `INSERT INTO wallet VALUES (1, 50)`))
	p, transaction := start(t, db, withMySQL(true, withWork(wallets{}.Prepare))), newID()
	vote(t, p, prepareCall(newID(), `{"wallet":2,"cents":30}`), "no")
	vote(t, p, prepareCall(transaction, `{"wallet":1,"cents":30}`), "yes")
	finish(t, p, transaction, participant.PhaseCommit, participant.OutcomeCommitted)
	vote(t, p, prepareCall(newID(), `{"wallet":1,"cents":30}`), "no")
	expectCount(t, db, 20, `SELECT cents FROM wallet`)
}

func testMySQLNonTransactional(t *testing.T, s *mysqltest.Server) {
	eachMySQLDialect(t, func(t *testing.T, xa bool) {
		name := s.Database(t, `CREATE TABLE legacy (n INT) ENGINE = MyISAM`)
		db, log := s.Open(t, name), new(testkit.LogBuffer)
		p := start(t, db, withMySQL(xa, withLog(log), withWork(func(ctx context.Context, tx *sql.Tx, _ participant.Branch) ([]json.RawMessage, error) {
			if _, err := tx.ExecContext(ctx, `INSERT INTO legacy VALUES (1)`); err != nil { // MySQL 9 rejects it
				return nil, participant.No("not transactional")
			}
			return nil, nil
		})))
		if !log.Contains("legacy (MyISAM)") {
			t.Error("no warning at startup")
		}
		if v := vote(t, p, prepareCall(newID(), "1"), "no"); !strings.Contains(v.Reason, "not transactional") {
			t.Errorf("reason %q", v.Reason)
		}
		if written, logged := one(t, db, `SELECT count(*) FROM legacy`) > 0, log.Contains("rollback was incomplete"); written != logged {
			t.Errorf("the write persisted: %t; logged: %t", written, logged)
		}
		p.Close()
		mustSQL(t, s, name, `ALTER TABLE assent_cluster ENGINE = MyISAM`)
		expectRejected(t, db, xa, "assent_cluster uses the engine MyISAM")
	})
}

// Aria rejects savepoints. The error must become a no vote, because each retry would repeat the write.
func testMySQLAria(t *testing.T, s *mysqltest.Server) {
	if !s.MariaDB {
		if _, err := s.Open(t, "mysql").ExecContext(t.Context(), "SET default_storage_engine = Aria"); err == nil {
			t.Error("this server has Aria too, so the test must run on it")
		}
		return
	}
	eachMySQLDialect(t, func(t *testing.T, xa bool) {
		db := s.Open(t, s.Database(t, `CREATE TABLE legacy (n INT) ENGINE = Aria`))
		p := start(t, db, withMySQL(xa, withWork(func(ctx context.Context, tx *sql.Tx, _ participant.Branch) ([]json.RawMessage, error) {
			_, err := tx.ExecContext(ctx, `INSERT INTO legacy VALUES (1)`)
			return nil, err
		})))
		c := prepareCall(newID(), "1")
		for range 2 {
			if v := vote(t, p, c, "no"); !strings.Contains(v.Reason, "Aria") {
				t.Errorf("reason %q", v.Reason)
			}
		}
		expectCount(t, db, 1, `SELECT count(*) FROM legacy`)
	})
}

// A prepared branch must not hold up the cleanup, even if it ran at SERIALIZABLE and its row is in the range.
func testMySQLCleanup(t *testing.T, s *mysqltest.Server) {
	eachMySQLDialect(t, func(t *testing.T, xa bool) {
		name := mysqlLedgerDatabase(t, s)
		db := s.Open(t, name+"?sql_safe_updates=1")
		config := withMySQL(xa, func(c *participant.Config) { c.Isolation = sql.LevelSerializable })
		p := start(t, db, config)
		now := time.Now().UnixMilli()
		inDoubt, ended := id(now+1), id(now)
		vote(t, p, prepareCall(inDoubt, debit("a")), "yes")
		for _, rows := range []int64{3, 40} {
			for i := range rows {
				finish(t, p, id(now+i), participant.PhaseRollback, participant.OutcomeRolledBack)
			}
			c := finishCall(id(now+rows), participant.PhaseCommit)
			c.ForgottenBelow = floorID(now + rows)
			retryCall(t, p.Finish, c)
			awaitCount(t, db, 0, `SELECT count(*) FROM assent_outcome WHERE state = 'rolled_back'`)
		}
		if v := vote(t, start(t, s.Open(t, name), config), prepareCall(ended, debit("b")), "no"); !strings.Contains(v.Reason, "forgotten") {
			t.Errorf("reason %q", v.Reason)
		}
		finish(t, p, inDoubt, participant.PhaseCommit, participant.OutcomeCommitted)
	})
}

func testMySQLMarkOldSnapshot(t *testing.T, s *mysqltest.Server) {
	name := s.Database(t)
	db, service := s.Open(t, name), &hotel{config: withMySQL(false)}
	client, other := service.start(t, db, service.rooms()), service.start(t, s.Open(t, name), service.rooms()).Handler()
	tx, err := db.BeginTx(t.Context(), &sql.TxOptions{Isolation: sql.LevelRepeatableRead})
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = tx.Rollback() }()
	if _, err := tx.Exec(`SELECT * FROM assent_watermark`); err != nil {
		t.Fatal(err)
	}
	now := time.Now().UnixMilli()
	ended := id(now)
	act(t, other, ended, "sold/do", `null`, 422)
	act(t, other, id(now+9), "sold/do", `null`, 422, "Assent-Shard", "0", "Assent-Shards", "1", "Assent-Forgotten-Below", floorID(now+5))
	awaitCount(t, db, 1, `SELECT count(*) FROM assent_action`)
	if err := client.Mark(t.Context(), tx, ended); !errors.Is(err, participant.ErrEnded) {
		t.Errorf("marking a forgotten transaction: %v", err)
	}
}

func testMySQLRedaction(t *testing.T, s *mysqltest.Server) {
	db := s.Open(t, mysqlLedgerDatabase(t, s))
	for _, statement := range []string{
		`INSERT INTO account VALUES ('hunter2', 0, 0), ('hunter2', 0, 0)`,
		`INSERT INTO account VALUES ('a', 'hunter2', 0)`,
		`SELECT FROM 'hunter2'`,
		`SIGNAL SQLSTATE '45000' SET MESSAGE_TEXT = 'hunter2'`,
	} {
		_, err := db.Exec(statement)
		if err == nil || !strings.Contains(err.Error(), "hunter2") {
			t.Fatalf("%s: error = %v, want one that quotes the data", statement, err)
		}
		if text := new(participant.Call).Redact(errors.Join(errors.New("first"), fmt.Errorf("post: %w", err))); strings.Contains(text, "hunter2") || !strings.Contains(text, "SQLSTATE") {
			t.Errorf("%s: redacted error = %s, want the SQLSTATE and no data", statement, text)
		}
	}
}

func expectRejected(t *testing.T, db *sql.DB, xa bool, want string) {
	t.Helper()
	cfg := participant.Config{Service: "ledger", DB: db}
	withMySQL(xa)(&cfg)
	p, err := participant.New(t.Context(), cfg)
	if err == nil {
		p.Close()
	}
	if err == nil || !strings.Contains(err.Error(), want) {
		t.Errorf("got %v, want an error with %q", err, want)
	}
	if inUse := db.Stats().InUse; inUse != 0 {
		t.Errorf("%d connections were not released, want 0", inUse)
	}
}

// Once the tables exist, an account needs only to read and write them, and on MySQL to list XA transactions.
func testMySQLLimitedAccount(t *testing.T, s *mysqltest.Server) {
	name := mysqlLedgerDatabase(t, s)
	start(t, s.Open(t, name), withMySQL(false)).Close()
	mustSQL(t, s, "", `CREATE USER limited`, `GRANT SELECT, INSERT, UPDATE, DELETE ON `+name+`.* TO limited`)
	open := func() *sql.DB {
		db, err := sql.Open("mysql", "limited@tcp("+s.Address+")/"+name)
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { db.Close() })
		return db
	}
	eachMySQLDialect(t, func(t *testing.T, xa bool) {
		if xa && !s.MariaDB {
			expectRejected(t, open(), true, "GRANT XA_RECOVER_ADMIN")
			mustSQL(t, s, "", `GRANT XA_RECOVER_ADMIN ON *.* TO limited`)
		}
		transaction := newID()
		vote(t, start(t, open(), withMySQL(xa)), prepareCall(transaction, debit("a")), "yes")
		finish(t, start(t, open(), withMySQL(xa)), transaction, participant.PhaseCommit, participant.OutcomeCommitted)
	})
}

func testMySQLDialectsNotMixed(t *testing.T, s *mysqltest.Server) {
	eachMySQLDialect(t, func(t *testing.T, xa bool) {
		name, transaction := mysqlLedgerDatabase(t, s), newID()
		p := start(t, s.Open(t, name), withMySQL(xa))
		vote(t, p, prepareCall(transaction, debit("a")), "yes")
		expectRejected(t, s.Open(t, name), !xa, "until they have ended")
		finish(t, p, transaction, participant.PhaseCommit, participant.OutcomeCommitted)
		status(t, start(t, s.Open(t, name), withMySQL(!xa)), transaction, participant.OutcomeCommitted)
	})
}

func testMySQLHandlerIsBound(t *testing.T, s *mysqltest.Server) {
	expectBinding(t, s.Open(t, mysqlLedgerDatabase(t, s)), withMySQL(false))
}

func testMySQLUnsafeSettings(t *testing.T, s *mysqltest.Server) {
	name := mysqlLedgerDatabase(t, s)
	eachMySQLDialect(t, func(t *testing.T, xa bool) {
		expectRejected(t, s.Open(t, ""), xa, "names no database")
		expectRejected(t, s.Open(t, name+"?autocommit=0"), xa, "autocommit")
		expectRejected(t, s.Open(t, name+"?completion_type=1"), xa, "completion_type")
		if s.MariaDB {
			expectRejected(t, s.Open(t, name+"?sql_mode=EMPTY_STRING_IS_NULL"), xa, "sql_mode")
		}
		small := s.Open(t, name)
		small.SetMaxOpenConns(3)
		expectRejected(t, small, xa, "at least 4")

		mustSQL(t, s, "", "SET GLOBAL innodb_flush_log_at_trx_commit = 2")
		expectRejected(t, s.Open(t, name), xa, "innodb_flush_log_at_trx_commit=2")
		mustSQL(t, s, "", "SET GLOBAL innodb_flush_log_at_trx_commit = 1")

		// A replica's "unknown" would prove nothing, and root could even write there.
		p := start(t, s.Open(t, name), withMySQL(xa))
		finish(t, p, newID(), participant.PhaseRollback, participant.OutcomeRolledBack)
		mustSQL(t, s, "", "SET GLOBAL read_only = ON")
		defer mustSQL(t, s, "", "SET GLOBAL read_only = OFF")
		expectRejected(t, s.Open(t, name), xa, "read-only")
		_, statusErr := p.Status(t.Context(), of(finishCall(newID(), participant.PhaseStatus)))
		_, listErr := p.InDoubt(t.Context(), "", 0, 10)
		_, prepareErr := p.Prepare(t.Context(), of(prepareCall(newID(), debit("a"))))
		_, commitErr := p.Finish(t.Context(), of(finishCall(newID(), participant.PhaseCommit)))
		for call, err := range map[string]error{"status": statusErr, "list": listErr, "prepare": prepareErr, "commit": commitErr} {
			if !strings.Contains(fmt.Sprint(err), "read-only") {
				t.Errorf("%s on a read-only server: %v", call, err)
			}
		}
	})
}

func testMySQLServerChange(t *testing.T, s *mysqltest.Server) {
	name, log := mysqlLedgerDatabase(t, s), new(testkit.LogBuffer)
	start(t, s.Open(t, name), withMySQL(true)).Close()
	p := start(t, s.Open(t, name), withMySQL(true, withLog(log)))
	if p.XAStats().ServerChanges != 0 || log.Contains("another server") {
		t.Error("an alarm without a change")
	}
	if s.MariaDB {
		mustSQL(t, s, "", "SET GLOBAL server_id = 7")
	} else { // server_uuid is read-only
		mustSQL(t, s, name, "UPDATE assent_watermark SET forgotten = 'other' WHERE forgotten LIKE 'server%'")
	}
	for range 2 {
		if _, err := p.InDoubt(t.Context(), "", 0, 10); err != nil {
			t.Fatal(err)
		}
	}
	if stats := p.XAStats(); stats.ServerChanges != 1 || !log.Contains("another server") {
		t.Errorf("no alarm, or more than one: %+v", stats)
	}
}

// Votes and acknowledged decisions survive a crash that follows them immediately.
func testMySQLCrash(t *testing.T, s *mysqltest.Server) {
	type service struct {
		*participant.Participant
		db   *sql.DB
		a, b string
	}
	var services []service
	for _, xa := range []bool{false, true} {
		db := s.Open(t, mysqlLedgerDatabase(t, s))
		db.SetMaxIdleConns(10)
		p := service{start(t, db, withMySQL(xa, func(c *participant.Config) { c.Isolation = sql.LevelDefault })), db, newID(), newID()}
		vote(t, p.Participant, prepareCall(p.a, debit("a")), "yes")
		vote(t, p.Participant, prepareCall(p.b, debit("b")), "yes")
		services = append(services, p)
	}
	crash := func() {
		s.Kill()
		if err := s.Restart(); err != nil {
			t.Fatal(err)
		}
	}
	crash()
	for _, p := range services {
		if v := vote(t, p.Participant, prepareCall(p.a, debit("a")), "yes"); len(v.Results) != 1 {
			t.Errorf("the repeated vote has no results: %+v", v)
		}
		finish(t, p.Participant, p.b, participant.PhaseRollback, participant.OutcomeRolledBack)
	}
	// Each decision is the last write before a crash, because any later commit would sync the decision too.
	xa, own := services[1], newID()
	for _, decide := range []func(){
		func() {},
		func() {
			for _, p := range services {
				finish(t, p.Participant, p.a, participant.PhaseCommit, participant.OutcomeCommitted)
			}
		},
		func() {
			vote(t, xa.Participant, prepareCall(own, debit("c")), "yes")
			finish(t, xa.Participant, own, participant.PhaseCommit, participant.OutcomeCommitted)
		},
	} {
		decide()
		crash()
		status(t, xa.Participant, xa.b, participant.OutcomeRolledBack)
		if list, err := xa.InDoubt(t.Context(), "", 0, 10); err != nil || len(list)+one(t, xa.db, `SELECT count(*) FROM entry WHERE account = 'a'`) != 1 {
			t.Fatalf("in doubt: %+v, %v", list, err)
		}
	}
	status(t, xa.Participant, own, participant.OutcomeCommitted)
	for _, p := range services {
		status(t, p.Participant, p.a, participant.OutcomeCommitted)
		expectCount(t, p.db, 1, `SELECT count(*) FROM entry WHERE account IN ('a', 'b')`)
	}
}
