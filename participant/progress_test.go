//go:build integration

package participant_test

import (
	"context"
	"database/sql"
	"encoding/json"
	"errors"
	"sync"
	"testing"
	"time"

	"github.com/assent-tx/assent/internal/test/support/mysqltest"
	"github.com/assent-tx/assent/internal/test/support/pgtest"
	"github.com/assent-tx/assent/participant"
)

func TestPostgreSQLCommitsAndRollbacksAreNotStarved(t *testing.T) {
	t.Parallel()
	s := &postgres{Cluster: pgtest.Start(t)}
	for way, config := range ways {
		t.Run("frozen instance/"+way, func(t *testing.T) {
			t.Parallel()
			dsn := s.database(t)
			testFrozenInstance(t, func() *sql.DB { return openPostgres(t, dsn) }, config)
		})
	}
	t.Run("idle limits", func(t *testing.T) {
		t.Parallel()
		const setting = `SELECT setting::int / 1000 FROM pg_settings WHERE name = 'idle_in_transaction_session_timeout'`
		dsn := s.database(t)
		testIdleLimits(t, setting, ways["prepare"], func(seconds string) *sql.DB {
			return openPostgres(t, dsn+"&idle_in_transaction_session_timeout="+seconds+"s")
		})
	})
	t.Run("queries fill the pool", func(t *testing.T) {
		t.Parallel()
		dsn := s.database(t)
		testQueriesFillPool(t, openPostgres(t, dsn), several("prepare"), func() {
			one(t, openPostgres(t, dsn), `SELECT count(pg_terminate_backend(pid)) FROM pg_stat_activity WHERE datname = current_database() AND pid <> pg_backend_pid()`)
		})
	})
	t.Run("new fields", func(t *testing.T) {
		testFinishKeepsFields(t, openPostgres(t, s.database(t)), participant.PostgreSQL(), sql.LevelReadCommitted)
	})
	t.Run("missing tables", func(t *testing.T) { testMissingTables(t, openPostgres(t, s.database(t)), ways["prepare"]) })
	t.Run("start behind VACUUM FULL", func(t *testing.T) {
		t.Parallel()
		dsn := s.database(t)
		testStartBehind(t, func() *sql.DB { return openPostgres(t, dsn) }, ways["prepare"], `VACUUM FULL assent_outcome`,
			`SELECT count(*) FROM pg_stat_activity WHERE datname = current_database() AND wait_event_type = 'Lock'`)
	})
}

func TestMySQLCommitsAndRollbacksAreNotStarved(t *testing.T) {
	t.Parallel()
	s := mysqltest.Start(t, mysqltest.Options{})
	database := func(t *testing.T) func() *sql.DB {
		name := mysqlLedgerDatabase(t, s)
		return func() *sql.DB { return s.Open(t, name) }
	}
	t.Run("frozen instance", func(t *testing.T) {
		t.Parallel()
		testFrozenInstance(t, database(t), withMySQL(false)) // with XA, the rollback kills the session
	})
	t.Run("idle limits", func(t *testing.T) {
		t.Parallel()
		name := mysqlLedgerDatabase(t, s)
		testIdleLimits(t, `SELECT @@session.wait_timeout`, withMySQL(true), func(seconds string) *sql.DB { return s.Open(t, name+"?wait_timeout="+seconds) })
	})
	t.Run("start behind ALTER TABLE", func(t *testing.T) {
		t.Parallel()
		testStartBehind(t, database(t), withMySQL(true), `ALTER TABLE account ADD COLUMN note TEXT`,
			`SELECT count(*) FROM information_schema.processlist WHERE db = DATABASE() AND info LIKE 'ALTER%'
				AND state IN ('preparing for alter table', 'Waiting for table metadata lock')`)
	})
	t.Run("queries fill the pool", func(t *testing.T) {
		t.Parallel()
		testQueriesFillPool(t, database(t)(), withMySQL(true), func() {})
	})
	t.Run("new fields", func(t *testing.T) {
		testFinishKeepsFields(t, database(t)(), participant.MySQL(), sql.LevelReadCommitted)
	})
	t.Run("missing tables", func(t *testing.T) { testMissingTables(t, database(t)(), withMySQL(true)) })
	t.Run("every slot is prepared", func(t *testing.T) {
		t.Parallel()
		testEverySlotPrepared(t, database(t)(), s.MariaDB)
	})
}

// testQueriesFillPool ends branches while the application's queries wait for their rows, after disconnect has broken
// the pool's connections.
func testQueriesFillPool(t *testing.T, db *sql.DB, config func(*participant.Config), disconnect func()) {
	const conns = 6
	db.SetMaxOpenConns(conns)
	p, kept, dropped := start(t, db, config), newID(), newID()
	vote(t, p, prepareCall(kept, debit("a")), "yes")
	vote(t, p, prepareCall(dropped, debit("b")), "yes")
	disconnect()
	ctx, cancel := context.WithTimeout(t.Context(), deadline)
	var queries sync.WaitGroup
	defer queries.Wait()
	defer cancel()
	for range 4 * conns { // each fails: on a broken connection, or as a duplicate once the branch has committed
		queries.Go(func() { _, _ = db.ExecContext(ctx, `INSERT INTO account (name, balance) VALUES ('a', 0)`) })
	}
	for db.Stats().InUse < conns && ctx.Err() == nil {
		time.Sleep(time.Millisecond)
	}
	other := of(prepareCall(newID(), debit("c"))) // this branch might belong to the transaction that the queries wait for
	other.OnePhase = true
	if got := retryCall(t, p.Prepare, other); got.Vote != "yes" {
		t.Errorf("vote = %+v, want yes", got)
	}
	if got := retryCall(t, p.Status, finishCall(kept, participant.PhaseStatus)); got != participant.OutcomePrepared {
		t.Errorf("status = %q, want prepared", got)
	}
	if got := retryCall(t, p.Finish, finishCall(dropped, participant.PhaseRollback)); got != participant.OutcomeRolledBack {
		t.Errorf("outcome = %q, want rolled_back", got)
	}
	if got := retryCall(t, p.Finish, finishCall(kept, participant.PhaseCommit)); got != participant.OutcomeCommitted {
		t.Errorf("outcome = %q, want committed", got)
	}
	queries.Wait()
	if pool := db.Stats(); ctx.Err() != nil || pool.MaxOpenConnections != conns {
		t.Errorf("the queries ended with %v, and the pool's limit is %d; want nil and %d", ctx.Err(), pool.MaxOpenConnections, conns)
	}
}

// testFrozenInstance blocks one instance in the middle of a prepare. Its transaction's context never ends, as in a
// stopped process, so only the server can release the branch for the other instance.
func testFrozenInstance(t *testing.T, open func() *sql.DB, config func(*participant.Config)) {
	frozen, thaw := make(chan struct{}), make(chan struct{})
	first := start(t, open(), func(c *participant.Config) {
		config(c)
		c.Limits.CallTimeout, c.OpenIdle = 100*time.Millisecond, 100*time.Millisecond
		work := freezing{frozen: sync.OnceFunc(func() { close(frozen) }), thaw: thaw}
		if c.Preparer != nil {
			c.Preparer = work
		} else {
			c.Handler = work
		}
	})
	defer close(thaw)
	second, transaction := start(t, open(), config), newID()
	for waiting := true; waiting; { // an attempt may time out before it reaches the work
		ctx, cancel := context.WithTimeout(t.Context(), 500*time.Millisecond)
		_, _ = first.Execute(ctx, of(executeCall(transaction, 0, debit("a"))))
		cancel()
		select {
		case <-frozen:
			waiting = false
		default:
		}
	}
	if got := retryCall(t, second.Finish, finishCall(transaction, participant.PhaseRollback)); got != participant.OutcomeRolledBack {
		t.Errorf("outcome = %q, want rolled_back", got)
	}
}

// freezing is a service whose Execute blocks, regardless of its context.
type freezing struct {
	handler
	frozen func()
	thaw   <-chan struct{}
}

func (f freezing) Execute(context.Context, *sql.Tx, participant.Branch) (json.RawMessage, error) {
	f.frozen()
	<-f.thaw
	return nil, errors.New("thawed")
}

// testIdleLimits checks the limit under which a prepare runs. open sets the session's own limit.
func testIdleLimits(t *testing.T, query string, config func(*participant.Config), open func(seconds string) *sql.DB) {
	for _, tt := range []struct {
		session  string
		timeout  time.Duration
		min, max int
	}{
		{session: "86400", timeout: 20 * time.Second, min: 21, max: 21},
		{session: "86400", timeout: time.Hour, min: 3000, max: 3601}, // slow work must not be cut short
		{session: "15", timeout: 20 * time.Second, min: 15, max: 15},
	} {
		var got int
		p := start(t, open(tt.session), func(c *participant.Config) {
			config(c)
			c.Preparer = preparer(func(ctx context.Context, tx *sql.Tx, _ participant.Branch) ([]json.RawMessage, error) {
				return nil, errors.Join(participant.ReadOnly, tx.QueryRowContext(ctx, query).Scan(&got))
			})
		})
		ctx, cancel := context.WithTimeout(t.Context(), tt.timeout)
		_, err := p.Prepare(ctx, of(prepareCall(newID(), debit("a"))))
		cancel()
		if err != nil || got < tt.min || got > tt.max {
			t.Errorf("%+v: the limit is %d s, %v", tt, got, err)
		}
	}
}

// testStartBehind restarts a service while statement is waiting for the service's prepared branch. waiting is a query
// that counts such waiting statements.
func testStartBehind(t *testing.T, open func() *sql.DB, config func(*participant.Config), statement, waiting string) {
	db, transaction := open(), newID()
	first := start(t, open(), config)
	vote(t, first, prepareCall(transaction, debit("a")), "yes")
	first.Close()
	done := make(chan error, 1)
	go func() {
		_, err := db.ExecContext(t.Context(), statement)
		done <- err
	}()
	awaitCount(t, db, 1, waiting)

	ctx, cancel := context.WithTimeout(t.Context(), deadline)
	defer cancel()
	cfg := participant.Config{Service: "ledger", DB: open(), Isolation: sql.LevelSerializable}
	config(&cfg)
	second, err := participant.New(ctx, cfg)
	if err != nil {
		t.Fatal(err)
	}
	defer second.Close()
	if got := retryCall(t, second.Finish, finishCall(transaction, participant.PhaseCommit)); got != participant.OutcomeCommitted {
		t.Errorf("outcome = %q, want committed", got)
	}
	if err := <-done; err != nil {
		t.Errorf("%s: %v", statement, err)
	}
}

// testEverySlotPrepared checks which prepares wait for the connections of prepared branches, which only MariaDB keeps.
func testEverySlotPrepared(t *testing.T, db *sql.DB, keepsConnections bool) {
	db.SetMaxOpenConns(4)
	p, now := start(t, db, withMySQL(true)), time.Now().UnixMilli()
	vote(t, p, prepareCall(id(now-10), debit("a")), "yes")
	vote(t, p, prepareCall(id(now+10), debit("b")), "yes")
	for name, tt := range map[string]struct {
		began             int64
		mayWait, onePhase bool
		yields            bool
	}{
		"older than a holder":       {began: now, yields: true},
		"younger than every holder": {began: now + 20},
		"prepared nowhere":          {began: now, mayWait: true},
		"one phase":                 {began: now, onePhase: true},
	} {
		c := of(prepareCall(id(tt.began), debit(name)))
		c.MayWait, c.OnePhase = tt.mayWait, tt.onePhase
		switch v, err := p.Prepare(t.Context(), c); {
		case !keepsConnections:
			if v.Vote != "yes" {
				t.Errorf("%s: got %+v, %v; want yes", name, v, err)
			}
		case tt.yields:
			if v.Vote != "no" || !v.Retryable {
				t.Errorf("%s: got %+v, %v; want a retryable no", name, v, err)
			}
			status(t, p, c.Transaction, participant.OutcomeRolledBack)
		case !errors.Is(err, participant.ErrOverloaded):
			t.Errorf("%s: got %+v, %v; want ErrOverloaded", name, v, err)
		}
	}
}
