//go:build integration

package participant_test

import (
	"context"
	"database/sql"
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/assent-tx/assent/internal/test/support/testkit"
	"github.com/assent-tx/assent/participant"
)

// databaseVotes checks which database errors become no votes, in each dialect and with one or
// two phases.
func databaseVotes(t *testing.T, s *postgres) {
	twice := func(ctx context.Context, tx *sql.Tx) error {
		_, err := tx.ExecContext(ctx, `INSERT INTO limited VALUES ('x'), ('x')`)
		return err
	}
	constraint := func(ctx context.Context, tx *sql.Tx) error {
		_, err := tx.ExecContext(ctx, `INSERT INTO account VALUES ('taken', 1)`)
		return err
	}
	swallow := func(ctx context.Context, tx *sql.Tx) error {
		_ = constraint(ctx, tx)
		return nil
	}
	for _, c := range []struct {
		name     string
		work     func(context.Context, *sql.Tx) error
		way      string
		onePhase bool
		reason   string // empty: not a vote
	}{
		{"deferred constraint", twice, "prepare", false, "limited_pkey"},
		{"deferred constraint", twice, "prepare", true, "limited_pkey"},
		{"deferred constraint", twice, "reserve", false, "limited_pkey"},
		{"deferred constraint", twice, "reserve", true, "limited_pkey"},
		{"constraint", constraint, "prepare", false, "account_pkey"},
		{"constraint", constraint, "reserve", false, ""},
		{"error that the service swallowed", swallow, "prepare", false, "did not return"},
		{"error that the service swallowed", swallow, "prepare", true, "did not return"},
		{"error that the service swallowed", swallow, "reserve", true, "did not return"},
		{"error that the service swallowed", swallow, "reserve", false, "did not return"},
		{"notification", func(ctx context.Context, tx *sql.Tx) error {
			_, err := tx.ExecContext(ctx, `NOTIFY x`)
			return err
		}, "prepare", false, "NOTIFY"},
		{"temporary table", func(ctx context.Context, tx *sql.Tx) error {
			_, err := tx.ExecContext(ctx, `CREATE TEMP TABLE x (y int) ON COMMIT DROP`)
			return err
		}, "prepare", false, "temporary"},
		{"a rollback of its own", func(ctx context.Context, tx *sql.Tx) error {
			_, err := tx.ExecContext(ctx, `ROLLBACK`)
			return err
		}, "prepare", false, "ended during"},
	} {
		t.Run(fmt.Sprintf("%s, %s, one_phase=%t", c.name, c.way, c.onePhase), func(t *testing.T) {
			db := openPostgres(t, s.database(t))
			if _, err := db.Exec(`INSERT INTO account VALUES ('taken', 1)`); err != nil {
				t.Fatal(err)
			}
			work := c.work
			p := start(t, db, doing(c.way, func(ctx context.Context, tx *sql.Tx, b participant.Branch) ([]json.RawMessage, error) {
				if _, err := tx.ExecContext(ctx, `INSERT INTO entry VALUES ($1, 1, 'x', 1)`, b.Transaction); err != nil {
					return nil, err
				}
				if err := work(ctx, tx); err != nil {
					return nil, fmt.Errorf("secret=hunter2: %w", err)
				}
				return nil, nil
			}))
			call := prepareCall(id(1), `1`)
			call.OnePhase = c.onePhase
			v, err := p.Prepare(t.Context(), of(call))
			if c.reason == "" {
				if err == nil {
					t.Fatalf("vote = %+v, want an error", v)
				}
				status(t, p, call.Transaction, participant.OutcomeUnknown)
				return
			}
			if err != nil || v.Vote != "no" || v.Retryable || !strings.Contains(v.Reason, c.reason) || strings.Contains(v.Reason, "hunter2") {
				t.Fatalf("%+v, %v; want a no for %q", v, err, c.reason)
			}
			work = func(context.Context, *sql.Tx) error { return nil } // the stored no vote still applies
			vote(t, p, call, "no")
			status(t, p, call.Transaction, participant.OutcomeRolledBack)
			if n := one(t, db, `SELECT (SELECT count(*) FROM entry) + (SELECT count(*) FROM pg_prepared_xacts WHERE database = current_database())`); n != 0 {
				t.Errorf("%d rows or prepared transactions remain", n)
			}
		})
	}
}

// A serialization failure runs the work again in a fresh transaction. If it persists, there is no
// vote, so that the coordinator retries.
func serializationFailures(t *testing.T, s *postgres) {
	eachWay(t, func(t *testing.T, way string) {
		db := openPostgres(t, s.database(t))
		if _, err := db.Exec(`INSERT INTO account VALUES ('x', 0)`); err != nil {
			t.Fatal(err)
		}
		rival := openPostgres(t, s.DSN(databaseOf(t, db)))
		tries, disturbed := 0, 1
		p := start(t, db, doing(way, func(ctx context.Context, tx *sql.Tx, b participant.Branch) ([]json.RawMessage, error) {
			tries++
			if tries <= disturbed { // after this transaction's snapshot
				if _, err := rival.ExecContext(ctx, `UPDATE account SET balance = balance + 1`); err != nil {
					t.Error(err)
				}
			}
			if _, err := tx.ExecContext(ctx, `UPDATE account SET balance = balance + 100`); err != nil {
				return nil, fmt.Errorf("secret=hunter2: %w", err)
			}
			return nil, nil
		}))
		vote(t, p, prepareCall(id(1), `1`), "yes")
		if tries != 2 {
			t.Errorf("%d attempts, want 2", tries)
		}
		if way != "prepare" {
			return
		}
		for _, b := range testkit.Value(p.InDoubt(t.Context(), "", 0, 10))(t) {
			finish(t, p, b.Transaction, participant.PhaseCommit, participant.OutcomeCommitted)
		}
		tries, disturbed = 0, 1000
		call := prepareCall(id(2), `1`)
		v, err := p.Prepare(t.Context(), of(call))
		if !errors.Is(err, participant.ErrOverloaded) || !strings.Contains(err.Error(), "40001") || strings.Contains(err.Error(), "hunter2") || tries != 5 {
			t.Errorf("%+v, %v after %d attempts", v, err, tries)
		}
		if n, used := one(t, db, `SELECT balance FROM account`), db.Stats().InUse; n != 1+100+5 || used != 0 {
			t.Errorf("balance %d, %d connections in use", n, used)
		}
		disturbed = 0
		vote(t, p, call, "yes")
	})
}

func databaseOf(t *testing.T, db *sql.DB) (name string) {
	t.Helper()
	if err := db.QueryRow(`SELECT current_database()`).Scan(&name); err != nil {
		t.Fatal(err)
	}
	return name
}

// lockWaits covers two lock timeouts: one in the work, and one in a duplicate call that waits
// for the original.
func lockWaits(t *testing.T, s *postgres) {
	eachWay(t, func(t *testing.T, way string) {
		dsn := s.database(t)
		db := openPostgres(t, dsn)
		if _, err := db.Exec(`INSERT INTO account VALUES ('x', 0)`); err != nil {
			t.Fatal(err)
		}
		p := start(t, db, func(c *participant.Config) {
			doing(way, func(ctx context.Context, tx *sql.Tx, b participant.Branch) ([]json.RawMessage, error) {
				_, err := tx.ExecContext(ctx, `UPDATE account SET balance = balance + 1`)
				return nil, err
			})(c)
			c.LockTimeout = 150 * time.Millisecond
		})
		holder := openPostgres(t, dsn)
		lock, err := holder.Begin()
		if err != nil {
			t.Fatal(err)
		}
		defer func() { _ = lock.Rollback() }()
		if _, err := lock.Exec(`SELECT * FROM account FOR UPDATE`); err != nil {
			t.Fatal(err)
		}
		v, err := p.Prepare(t.Context(), of(prepareCall(id(1), `1`)))
		if way == "prepare" && (err != nil || v.Vote != "no" || !v.Retryable || !strings.Contains(v.Reason, "lock timeout")) ||
			way == "reserve" && (!errors.Is(err, participant.ErrOverloaded) || v.Vote != "") {
			t.Errorf("a lock in the work: %+v, %v", v, err)
		}
		// The row of a branch that another process works on.
		tx := id(2)
		if _, err := lock.Exec(`INSERT INTO assent_outcome (txn, branch, state, digest, op_count, one_phase, token, term, home, updated_ms)
			VALUES ($1, 1, 'prepared', '', 1, false, '', 1, 0, 0)`, tx); err != nil {
			t.Fatal(err)
		}
		if v, err := p.Prepare(t.Context(), of(prepareCall(tx, `1`))); !errors.Is(err, participant.ErrOverloaded) || v.Vote != "" {
			t.Errorf("a duplicate: %+v, %v", v, err)
		}
		if o, err := p.Finish(t.Context(), of(finishCall(tx, participant.PhaseRollback))); !errors.Is(err, participant.ErrOverloaded) {
			t.Errorf("a rollback: %s, %v", o, err)
		}
	})
}

// A duplicate with a newer term reads the outcome row and then updates it. No commit may
// intervene, or the update would restore the older state.
func olderState(t *testing.T, s *postgres) {
	for _, level := range []sql.IsolationLevel{sql.LevelReadCommitted, sql.LevelSerializable} {
		t.Run(level.String(), func(t *testing.T) {
			dsn := s.database(t)
			db := openPostgres(t, dsn)
			p := start(t, db, func(c *participant.Config) {
				ways["reserve"](c)
				c.Isolation, c.LockTimeout = level, deadline
			})
			call := prepareCall(id(1), debit("a"))
			vote(t, p, call, "yes")
			// While the advisory lock is held, updates block before reading any row.
			if _, err := db.Exec(`CREATE FUNCTION stop() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN PERFORM pg_advisory_xact_lock_shared(1); RETURN NULL; END $$;
				CREATE TRIGGER stop BEFORE UPDATE ON assent_outcome FOR EACH STATEMENT EXECUTE FUNCTION stop()`); err != nil {
				t.Fatal(err)
			}
			commit, err := openPostgres(t, dsn).Begin()
			if err != nil {
				t.Fatal(err)
			}
			defer func() { _ = commit.Rollback() }()
			if _, err := commit.Exec(`SELECT pg_advisory_xact_lock(1)`); err != nil {
				t.Fatal(err)
			}
			answers := make(chan string, 1)
			go func() {
				newer := *call
				newer.Term++
				v, err := p.Prepare(context.WithoutCancel(t.Context()), &newer)
				answers <- fmt.Sprint(v.Vote, err)
			}()
			s.someoneWaits(t, db)
			want := participant.OutcomePrepared // the commit has to wait, and gives up
			if _, err := commit.Exec(`SET LOCAL lock_timeout = '50ms'; UPDATE assent_outcome SET state = 'committed'`); err == nil {
				want = participant.OutcomeCommitted
				err = commit.Commit()
				if err != nil {
					t.Fatal(err)
				}
			} else if err := commit.Rollback(); err != nil {
				t.Fatal(err)
			}
			if got := <-answers; got != "yes<nil>" {
				t.Errorf("voted %s", got)
			}
			status(t, p, call.Transaction, want)
		})
	}
}

func (s *postgres) someoneWaits(t *testing.T, db *sql.DB) {
	t.Helper()
	testkit.Await(t, "a session waits for a lock", func() bool {
		return one(t, db, `SELECT count(*) FROM pg_stat_activity WHERE datname = current_database() AND wait_event_type = 'Lock'`) != 0
	})
}

// A tombstone is deleted after a late prepare takes its snapshot, but before it looks up the
// row. At every isolation level, the prepare must still see that the transaction is forgotten.
func forgottenBehindSnapshot(t *testing.T, s *postgres) {
	for _, level := range []sql.IsolationLevel{sql.LevelReadCommitted, sql.LevelRepeatableRead, sql.LevelSerializable} {
		t.Run(level.String(), func(t *testing.T) {
			dsn := s.database(t)
			db := openPostgres(t, dsn)
			p := start(t, db, func(c *participant.Config) {
				doing("reserve", nil)(c)
				c.Isolation, c.LockTimeout = level, deadline
			})
			tx := id(1000)
			holder := openPostgres(t, dsn)
			lock, err := holder.Begin()
			if err != nil {
				t.Fatal(err)
			}
			defer func() { _ = lock.Rollback() }()
			if _, err := lock.Exec(`INSERT INTO assent_outcome (txn, branch, state, digest, op_count, one_phase, token, term, home, updated_ms)
				VALUES ($1, 1, 'rolled_back', '', 1, false, '', 1, 0, 0)`, tx); err != nil {
				t.Fatal(err)
			}
			answers := make(chan string, 1)
			go func() {
				v, err := p.Prepare(context.WithoutCancel(t.Context()), of(prepareCall(tx, `1`)))
				answers <- fmt.Sprint(v.Vote, " ", v.Reason, err)
			}()
			s.someoneWaits(t, db)
			// Another process receives the watermark and deletes the rows below it.
			heard := start(t, openPostgres(t, dsn), func(c *participant.Config) {
				doing("reserve", nil)(c)
				c.ForgetInterval = time.Millisecond
			})
			herald := prepareCall(id(5000), `1`)
			herald.ForgottenBelow = floorID(4000)
			vote(t, heard, herald, "yes")
			testkit.Await(t, "the watermark advances", func() bool {
				return one(t, db, `SELECT count(*) FROM assent_watermark WHERE forgotten = $1 AND shards = 1`, floorID(4000)) != 0
			})
			if err := lock.Rollback(); err != nil {
				t.Fatal(err)
			}
			if got := <-answers; !strings.HasPrefix(got, "no the transaction has ended") {
				t.Errorf("voted %s", got)
			}
		})
	}
}

func forgetting(t *testing.T, s *postgres) {
	eachWay(t, func(t *testing.T, way string) {
		db := openPostgres(t, s.database(t))
		p := start(t, db, func(c *participant.Config) {
			doing(way, func(context.Context, *sql.Tx, participant.Branch) ([]json.RawMessage, error) { return nil, nil })(c)
			c.ForgetInterval = time.Millisecond
		})
		const n = 40
		held := 0
		for i := range n {
			tx := id(int64(i))
			vote(t, p, prepareCall(tx, `1`), "yes")
			switch i % 4 {
			case 0:
				held++
			case 1:
				finish(t, p, tx, participant.PhaseRollback, participant.OutcomeRolledBack)
			default:
				finish(t, p, tx, participant.PhaseCommit, participant.OutcomeCommitted)
			}
		}
		// Enough finished rows to need several deletion batches.
		if _, err := db.Exec(`INSERT INTO assent_outcome (txn, branch, state, digest, op_count, one_phase, token, term, home, updated_ms)
			SELECT $1, n, 'rolled_back', '', 1, false, '', 1, 0, 0 FROM generate_series(1, 1200) n`, id(n)); err != nil {
			t.Fatal(err)
		}
		herald := prepareCall(id(2*n), `1`)
		herald.ForgottenBelow = floorID(2 * n)
		herald.OnePhase = true
		vote(t, p, herald, "yes")
		want := 1 // the row of the call that carried the watermark
		if way == "reserve" {
			want += held
		}
		if !testkit.Poll(func() bool { return one(t, db, `SELECT count(*) FROM assent_outcome`) == want }) {
			t.Fatalf("%d rows, want %d", one(t, db, `SELECT count(*) FROM assent_outcome`), want)
		}
		list, err := p.InDoubt(t.Context(), "", 0, n)
		if err != nil || len(list) != held {
			t.Fatalf("%d in doubt, %v; want %d", len(list), err, held)
		}
		for _, b := range list {
			finish(t, p, b.Transaction, participant.PhaseCommit, participant.OutcomeCommitted)
		}
	})
}

// A row whose state is unknown to this version yields no outcome and is left unchanged.
func unknownState(t *testing.T, s *postgres) {
	eachWay(t, func(t *testing.T, way string) {
		db := openPostgres(t, s.database(t))
		p := start(t, db, doing(way, func(context.Context, *sql.Tx, participant.Branch) ([]json.RawMessage, error) { return nil, nil }))
		vote(t, p, prepareCall(id(1), `1`), "yes") // binds the cluster
		tx := id(2)
		if _, err := db.Exec(`INSERT INTO assent_outcome (txn, branch, state, digest, op_count, one_phase, token, term, home, updated_ms)
			VALUES ($1, 1, 'frozen', '', 1, false, '', 1, 0, 0)`, tx); err != nil {
			t.Fatal(err)
		}
		if v, err := p.Prepare(t.Context(), of(prepareCall(tx, `1`))); err == nil {
			t.Errorf("prepare: %+v", v)
		}
		for _, phase := range []participant.Phase{participant.PhaseCommit, participant.PhaseRollback} {
			if o, err := p.Finish(t.Context(), of(finishCall(tx, phase))); err == nil {
				t.Errorf("%s: outcome = %s, want an error", phase, o)
			}
		}
		if o, err := p.Status(t.Context(), of(finishCall(tx, participant.PhaseStatus))); err == nil {
			t.Errorf("status: %s", o)
		}
		if state := one(t, db, `SELECT count(*) FROM assent_outcome WHERE txn = $1 AND state = 'frozen'`, tx); state != 1 {
			t.Error("the row was changed")
		}
	})
}
