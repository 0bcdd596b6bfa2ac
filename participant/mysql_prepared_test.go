//go:build integration

package participant_test

import (
	"context"
	"database/sql"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"io"
	"net"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/assent-tx/assent/internal/test/support/mysqltest"
	"github.com/assent-tx/assent/internal/test/support/testkit"
	"github.com/assent-tx/assent/participant"
)

var xaAttempts = flag.Int("xa-attempts", 160, "commits after a cut connection, in each mode of TestMySQL/XA_cut_connections")

func testXAVotes(t *testing.T, s *mysqltest.Server) {
	db := s.Open(t, mysqlLedgerDatabase(t, s))
	p := start(t, db, withMySQL(true, withWork(func(ctx context.Context, tx *sql.Tx, b participant.Branch) ([]json.RawMessage, error) {
		statement, _ := strconv.Unquote(string(b.Operations[0]))
		if _, err := tx.ExecContext(ctx, `INSERT INTO entry (txn) VALUES (?)`, b.Transaction); err != nil {
			return nil, err
		}
		if statement == "tx.Commit" {
			_ = tx.Commit()
			return nil, nil
		}
		if _, err := tx.ExecContext(ctx, statement); err != nil {
			return nil, fmt.Errorf("post: %w", err)
		}
		return nil, nil
	})))
	holder := newID()
	vote(t, p, prepareCall(holder, `"INSERT INTO account VALUES ('held', 0, 0)"`), "yes")
	for statement, retryable := range map[string]bool{
		`INSERT INTO account VALUES ('held', 0, 0)`:           true,
		`INSERT INTO account VALUES ('a', 0, 0), ('a', 0, 0)`: false,
		`INSERT INTO account VALUES ('a', 5000, 0)`:           false,
		`CREATE TABLE other (n INT)`:                          false,
		`TRUNCATE reservation`:                                false,
		`COMMIT`:                                              false,
		`tx.Commit`:                                           false,
	} {
		if v := vote(t, p, prepareCall(newID(), strconv.Quote(statement)), "no"); v.Retryable != retryable {
			t.Errorf("%s: wrong Retryable in %+v", statement, v)
		}
	}
	if !s.MariaDB {
		vote(t, p, prepareCall(newID(), `"CREATE TEMPORARY TABLE scratch (n INT)"`), "no")
	}
	if v, err := p.Prepare(t.Context(), of(prepareCall(newID(), `"SELECT * FROM missing"`))); err == nil {
		t.Errorf("any other error is not a vote: %+v", v)
	}
	finish(t, p, holder, participant.PhaseRollback, participant.OutcomeRolledBack)
	expectCount(t, db, 0, `SELECT count(*) FROM entry`)
}

// Another process ends branches whose preparing process is still connected.
func testXATakeover(t *testing.T, s *mysqltest.Server) {
	name := mysqlLedgerDatabase(t, s)
	db := s.Open(t, name)
	first, second := start(t, db, withMySQL(true)), start(t, s.Open(t, name), withMySQL(true))
	a, b := newID(), newID()
	vote(t, first, prepareCall(a, debit("a")), "yes")
	vote(t, first, prepareCall(b, debit("b")), "yes")
	if v := vote(t, second, prepareCall(a, debit("a")), "yes"); len(v.Results) != 1 {
		t.Errorf("the repeated vote has no results: %+v", v)
	}
	vote(t, second, prepareCall(a, debit("other")), "no")
	finish(t, second, a, participant.PhaseCommit, participant.OutcomeCommitted)
	finish(t, second, b, participant.PhaseRollback, participant.OutcomeRolledBack)
	expectCount(t, db, 1, `SELECT count(*) FROM entry`)
	testkit.Await(t, "the first process releases its connections", func() bool { return first.XAStats().HeldConnections == 0 })
	finish(t, first, a, participant.PhaseCommit, participant.OutcomeCommitted)
	vote(t, first, prepareCall(b, debit("b")), "no")
}

// A session whose client has vanished keeps an unprepared branch for hours, unless a rollback ends it.
func testXAStuckSession(t *testing.T, s *mysqltest.Server) {
	name, transaction := mysqlLedgerDatabase(t, s), newID()
	first, second := start(t, s.Open(t, name), withMySQL(true)), start(t, s.Open(t, name), withMySQL(true))
	open := executeCall(transaction, 0, debit("a"))
	open.Term = 2
	if x := retryCall(t, first.Execute, open); !x.Executed {
		t.Fatalf("execute: %+v", x)
	}
	rollback := of(finishCall(transaction, participant.PhaseRollback))
	if o, err := second.Finish(t.Context(), rollback); !errors.Is(err, participant.ErrStale) {
		t.Errorf("a rollback with an older term: %s, %v", o, err)
	}
	rollback.Term = 2
	if o, err := second.Finish(t.Context(), rollback); err != nil || o != participant.OutcomeRolledBack {
		t.Errorf("rollback: %s, %v", o, err)
	}
	rest := prepareRest(transaction, 1, debit("a"))
	rest.Term = 2
	vote(t, first, rest, "no")
}

// A backup blocks commits. The branch must keep its connection meanwhile, because on MariaDB only that connection can
// end the branch safely.
func testXADuringBackup(t *testing.T, s *mysqltest.Server) {
	db := s.Open(t, mysqlLedgerDatabase(t, s)+"?lock_wait_timeout=1")
	p, transaction := start(t, db, withMySQL(true)), newID()
	vote(t, p, prepareCall(transaction, debit("a")), "yes")
	backup, err := s.Open(t, "").Conn(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	defer backup.Close()
	if _, err := backup.ExecContext(t.Context(), `FLUSH TABLES WITH READ LOCK`); err != nil {
		t.Fatal(err)
	}
	held := p.XAStats()
	if o, err := p.Finish(t.Context(), of(finishCall(transaction, participant.PhaseCommit))); !errors.Is(err, participant.ErrOverloaded) || p.XAStats() != held {
		t.Errorf("commit: %s, %v; %+v, before %+v", o, err, p.XAStats(), held)
	}
	if _, err := backup.ExecContext(t.Context(), `UNLOCK TABLES`); err != nil {
		t.Fatal(err)
	}
	finish(t, p, transaction, participant.PhaseCommit, participant.OutcomeCommitted)
	expectCount(t, db, 1, `SELECT count(*) FROM entry`)
}

func testXAWithoutDetaching(t *testing.T, s *mysqltest.Server) {
	if !s.MariaDB { // MariaDB never detaches
		mustSQL(t, s, "", "SET GLOBAL xa_detach_on_prepare = OFF")
		defer mustSQL(t, s, "", "SET GLOBAL xa_detach_on_prepare = ON")
		testXATakeover(t, s)
	}
	p, transaction := start(t, s.Open(t, mysqlLedgerDatabase(t, s)), withMySQL(true)), newID()
	vote(t, p, prepareCall(transaction, debit("a")), "yes")
	held := p.XAStats().HeldConnections
	finish(t, p, transaction, participant.PhaseCommit, participant.OutcomeCommitted)
	if after := p.XAStats().HeldConnections; held != 1 || after != 0 {
		t.Errorf("%d connections held before the commit, and %d after", held, after)
	}
}

// Prepared branches never take the connections that are needed to end them.
func testXAConnectionLimit(t *testing.T, s *mysqltest.Server) {
	db := s.Open(t, mysqlLedgerDatabase(t, s))
	db.SetMaxOpenConns(4)
	p := start(t, db, withMySQL(true, func(c *participant.Config) { c.Isolation = sql.LevelSerializable }))
	a, b, c := newID(), newID(), id(time.Now().UnixMilli()+1) // the youngest may wait
	vote(t, p, prepareCall(a, debit("a")), "yes")
	vote(t, p, prepareCall(b, debit("b")), "yes")
	if _, err := p.Prepare(t.Context(), of(prepareCall(c, debit("c")))); errors.Is(err, participant.ErrOverloaded) != s.MariaDB {
		t.Errorf("a third branch: %v", err)
	}
	vote(t, p, prepareCall(a, debit("a")), "yes")
	finish(t, p, newID(), participant.PhaseRollback, participant.OutcomeRolledBack)
	finish(t, p, a, participant.PhaseRollback, participant.OutcomeRolledBack)
	vote(t, p, prepareCall(c, debit("c")), "yes")
	finish(t, p, b, participant.PhaseCommit, participant.OutcomeCommitted)
	finish(t, p, c, participant.PhaseCommit, participant.OutcomeCommitted)
}

// XA RECOVER lists the whole server, including other programs' transactions and those of a copy of the database.
func testXAListing(t *testing.T, s *mysqltest.Server) {
	name, copied := mysqlLedgerDatabase(t, s), mysqlLedgerDatabase(t, s)
	p := start(t, s.Open(t, name), withMySQL(true))
	mustSQL(t, s, copied, `CREATE TABLE assent_watermark LIKE `+name+`.assent_watermark`, `INSERT INTO assent_watermark SELECT * FROM `+name+`.assent_watermark`)
	clone := start(t, s.Open(t, copied), withMySQL(true))
	if clone.Identity() != p.Identity() {
		t.Fatal("the copy has another identity")
	}
	for _, xid := range []string{`X'00ff'`, `'short', '', 1095978580`} { // the second has the package's formatID
		mustSQL(t, s, name, `XA START `+xid, `INSERT INTO reservation (amount) VALUES (1)`, `XA END `+xid, `XA PREPARE `+xid)
	}
	before := time.Now().UnixMilli()
	a, b := id(before), id(before+1)
	vote(t, p, prepareCall(b, debit("b")), "yes")
	vote(t, p, prepareCall(a, debit("a")), "yes")
	list, err := p.InDoubt(t.Context(), "", 0, 10)
	if err != nil || len(list) != 2 || list[0].Transaction != a || list[0].Branch != 1 || list[0].Cluster != cluster || list[0].SinceMs < before {
		t.Errorf("list: %+v, %v", list, err)
	}
	if list, err := p.InDoubt(t.Context(), a, 1, 10); err != nil || len(list) != 1 || list[0].Transaction != b {
		t.Errorf("second page: %+v, %v", list, err)
	}
	finish(t, clone, a, participant.PhaseRollback, participant.OutcomeRolledBack)
	if list, err := clone.InDoubt(t.Context(), "", 0, 10); err != nil || len(list) != 0 {
		t.Errorf("the copy lists %+v, %v", list, err)
	}
	foreign := finishCall(a, participant.PhaseRollback)
	foreign.Cluster = strings.Repeat("f", 32)
	if _, err := p.Finish(t.Context(), foreign); !errors.Is(err, participant.ErrCluster) {
		t.Errorf("another cluster's rollback: %v", err)
	}
	finish(t, p, a, participant.PhaseCommit, participant.OutcomeCommitted)
	finish(t, p, b, participant.PhaseCommit, participant.OutcomeCommitted)
}

// preparingConn remembers the connection and the XID of the last XA PREPARE.
type preparingConn struct {
	mu   sync.Mutex
	conn net.Conn
	xid  string
}

func (p *preparingConn) write(conn net.Conn, packet []byte) (int, error) {
	if statement, ok := statementIn(packet, "XA PREPARE "); ok {
		p.mu.Lock()
		p.conn, p.xid = conn, string(statement[len("XA PREPARE "):])
		p.mu.Unlock()
	}
	return conn.Write(packet)
}

// cut closes the connection and returns the XID.
func (p *preparingConn) cut() string {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.conn.Close()
	return p.xid
}

// A branch that an operator has ended the wrong way is reported, not confirmed.
func testXAEndedManually(t *testing.T, s *mysqltest.Server) {
	name, last := mysqlLedgerDatabase(t, s), new(preparingConn)
	p, db := start(t, openIntercepted(t, s, name, last.write), withMySQL(true)), s.Open(t, name)
	for _, tt := range []struct {
		statement string
		phase     participant.Phase
		want      participant.Outcome
	}{
		{"XA ROLLBACK ", participant.PhaseCommit, participant.OutcomeUnknown},
		{"XA COMMIT ", participant.PhaseRollback, participant.OutcomeCommitted},
	} {
		transaction := newID()
		vote(t, p, prepareCall(transaction, debit("a")), "yes")
		// Use the branch's own connection, which cannot race with MariaDB's detaching.
		if s.MariaDB {
			text := tt.statement + last.xid
			if _, err := last.conn.Write(append([]byte{byte(len(text) + 1), 0, 0, 0, 3}, text...)); err != nil { // COM_QUERY
				t.Fatal(err)
			}
		} else {
			mustSQL(t, s, "", tt.statement+last.xid)
		}
		expectCount(t, db, map[bool]int{true: 1}[tt.want == participant.OutcomeCommitted], `SELECT count(*) FROM account FOR UPDATE`)
		last.cut()
		if got := retryCall(t, p.Finish, finishCall(transaction, tt.phase)); got != tt.want {
			t.Errorf("%s after %s: %s, want %s", tt.phase, tt.statement, got, tt.want)
		}
	}
}

// The server responds OK to the package's XA COMMIT and XA ROLLBACK, and does nothing.
func testXACommitWithoutEffect(t *testing.T, s *mysqltest.Server) {
	name := mysqlLedgerDatabase(t, s)
	first := start(t, s.Open(t, name), withMySQL(true))
	var ignore atomic.Bool
	ignore.Store(true)
	second := start(t, openIntercepted(t, s, name, func(conn net.Conn, packet []byte) (int, error) {
		if statement, ok := statementIn(packet, "XA "); ok && ignore.Load() && strings.Contains(string(statement), "X'") {
			copy(statement, "DO 0 -- ")
		}
		return conn.Write(packet)
	}), withMySQL(true))
	transaction := newID()
	vote(t, first, prepareCall(transaction, debit("a")), "yes")
	for _, phase := range []participant.Phase{participant.PhaseCommit, participant.PhaseRollback} {
		if o, err := second.Finish(t.Context(), of(finishCall(transaction, phase))); err == nil {
			t.Errorf("%s was acknowledged: %s", phase, o)
		}
	}
	ignore.Store(false)
	finish(t, second, transaction, participant.PhaseCommit, participant.OutcomeCommitted)
}

// The connection breaks just before or after each statement that the outcome depends on.
func testXALostResponses(t *testing.T, s *mysqltest.Server) {
	name := mysqlLedgerDatabase(t, s)
	var cutAt atomic.Pointer[string]
	var deliver atomic.Bool
	db := s.Open(t, name)
	p := start(t, openIntercepted(t, s, name, func(conn net.Conn, packet []byte) (int, error) {
		if prefix := cutAt.Load(); prefix != nil {
			if _, ok := statementIn(packet, *prefix); ok && cutAt.CompareAndSwap(prefix, nil) {
				defer conn.Close()
				if !deliver.Load() {
					return len(packet), nil
				}
			}
		}
		return conn.Write(packet)
	}), withMySQL(true))
	for _, prefix := range []string{"XA START", "XA END", "XA PREPARE", "XA COMMIT", "XA ROLLBACK", "ONE PHASE"} {
		for _, delivered := range []bool{false, true} {
			deliver.Store(delivered)
			cutAt.Store(&prefix)
			c := prepareCall(newID(), debit("a"))
			c.OnePhase = prefix == "ONE PHASE"
			phase, outcome, entries := participant.PhaseCommit, participant.OutcomeCommitted, 1
			if prefix == "XA ROLLBACK" {
				phase, outcome, entries = participant.PhaseRollback, participant.OutcomeRolledBack, 0
			}
			v := retryCall(t, p.Prepare, c)
			if o := retryCall(t, p.Finish, finishCall(c.Transaction, phase)); v.Vote != "yes" || o != outcome || cutAt.Load() != nil {
				t.Errorf("%s, delivered %t: %+v, %s, cut %t", prefix, delivered, v, o, cutAt.Load() == nil)
			}
			expectCount(t, db, entries, `SELECT count(*) FROM entry WHERE txn = ?`, c.Transaction)
		}
	}
}

// The connection is cut after XA PREPARE, and the branch is committed at once. MariaDB loses some of those commits if
// nothing waits for the session to end. In the second mode a careless client provokes such a loss before the package
// tries to commit. An acknowledged commit must be in the database, and a lost commit must succeed after a restart.
func testXACutConnections(t *testing.T, s *mysqltest.Server) {
	const workers = 16
	for _, careless := range []bool{false, true} {
		name := mysqlLedgerDatabase(t, s)
		db := s.Open(t, name)
		db.SetMaxIdleConns(workers)
		var (
			attempts atomic.Int64
			running  sync.WaitGroup
			mu       sync.Mutex
			lost     []string
		)
		for range workers {
			last := new(preparingConn)
			p := start(t, openIntercepted(t, s, name, last.write), withMySQL(true, withLog(io.Discard)))
			running.Go(func() {
				defer p.Close()
				for attempts.Add(1) <= int64(*xaAttempts) && !t.Failed() {
					transaction := newID()
					if v := retryCall(t, p.Prepare, prepareCall(transaction, debit(transaction))); v.Vote != "yes" {
						t.Errorf("vote: %+v", v)
						return
					}
					for xid := last.cut(); careless; {
						if _, err := db.Exec("XA COMMIT " + xid); !strings.Contains(fmt.Sprint(err), "XAER_NOTA") {
							break
						}
					}
					if !commitUnlessLost(t, p, db, transaction) {
						mu.Lock()
						lost = append(lost, transaction)
						mu.Unlock()
					}
				}
			})
		}
		running.Wait()
		t.Logf("careless client: %t; the server lost %d of %d commits", careless, len(lost), *xaAttempts)
		if len(lost) > 0 {
			s.Kill()
			if err := s.Restart(); err != nil {
				t.Fatal(err)
			}
			p := start(t, db, withMySQL(true))
			for _, transaction := range lost {
				running.Go(func() { retryCall(t, p.Finish, finishCall(transaction, participant.PhaseCommit)) })
			}
			running.Wait()
		}
		expectCount(t, db, *xaAttempts, `SELECT count(*) FROM entry`)
	}
}

// commitUnlessLost retries a commit until it is acknowledged, or the package reports that the server has lost it.
func commitUnlessLost(t *testing.T, p *participant.Participant, db *sql.DB, transaction string) (acknowledged bool) {
	alarms := p.XAStats().LostDecisions
	outcome := retryCall(t, func(ctx context.Context, c *participant.Call) (participant.Outcome, error) {
		outcome, err := p.Finish(ctx, c)
		if p.XAStats().LostDecisions > alarms && strings.Contains(fmt.Sprint(err), "restart the server") {
			return "", nil
		}
		return outcome, err
	}, finishCall(transaction, participant.PhaseCommit))
	var there bool
	if err := db.QueryRow(`SELECT EXISTS (SELECT 1 FROM entry WHERE txn = ?)`, transaction).Scan(&there); err != nil {
		t.Error(err)
	}
	if outcome == "" && !there {
		if o, err := p.Status(t.Context(), of(finishCall(transaction, participant.PhaseStatus))); err == nil {
			t.Errorf("the status of a lost commit is %q", o)
		}
		return false
	}
	if outcome != participant.OutcomeCommitted || !there {
		t.Errorf("%s: the outcome is %q, and its entry exists: %t", transaction, outcome, there)
	}
	return true
}
