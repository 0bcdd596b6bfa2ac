//go:build integration

package pghandler

import (
	"context"
	"database/sql"
	"fmt"
	"log/slog"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	_ "github.com/jackc/pgx/v5/stdlib"
	"go.uber.org/goleak"

	"github.com/assent-tx/assent/internal/test/support/pgtest"
	"github.com/assent-tx/assent/internal/test/support/testkit"
)

//tiers:race
func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

const shortTimeout = 50 * time.Millisecond

// fixture is a database with a Watcher. The tests use advisory locks as the locks that work waits for.
type fixture struct {
	*testing.T
	db      *sql.DB
	watcher *Watcher
	checks  atomic.Int64
}

func TestWatcher(t *testing.T) {
	server := pgtest.Start(t)
	for name, test := range map[string]func(*fixture){
		"only": cancelsOnlyOverdueWaits, "stop": stopOutlastsALateCancellation, "barrier": barrierOutlastsALateCancellation,
		"passed": barrierPreventsCancellations, "fast": fastWorkIsNotChecked,
	} {
		t.Run(name, func(t *testing.T) {
			testkit.NoError(t, server.SQL(t.Context(), "postgres", `CREATE DATABASE test_`+name))
			f := &fixture{T: t, db: testkit.Must(sql.Open("pgx", server.DSN("test_"+name)))}
			t.Cleanup(func() { f.db.Close() })
			f.watcher = NewWatcher(func(ctx context.Context) (*sql.Conn, func(), error) {
				conn, err := f.db.Conn(ctx)
				return conn, func() { f.checks.Add(1) }, err
			}, slog.Default())
			t.Cleanup(f.watcher.Close)
			test(f)
		})
	}
}

func (f *fixture) begin(statement string) *sql.Tx {
	tx, err := f.db.Begin()
	testkit.NoError(f, err)
	f.Cleanup(func() { _ = tx.Rollback() })
	_, err = tx.Exec(statement)
	testkit.NoError(f, err)
	return tx
}

func lock(n int) string { return fmt.Sprintf(`SELECT pg_advisory_xact_lock(%d)`, n) }

// run runs a statement in the background. The result waits for it.
func run(tx *sql.Tx, statement string) (result func() error) {
	ended := make(chan error, 1)
	go func() {
		_, err := tx.Exec(statement)
		ended <- err
	}()
	return sync.OnceValue(func() error { return <-ended })
}

func (f *fixture) awaitWaiter(condition string) {
	testkit.Await(f, "a session waits for the lock with "+condition, func() (waits bool) {
		testkit.NoError(f, f.db.QueryRow(`SELECT count(*) > 0 FROM pg_locks WHERE NOT granted AND `+condition).Scan(&waits))
		return waits
	})
}

// awaitChecks waits until enough checks have run to find every wait that has begun so far overdue.
func (f *fixture) awaitChecks() {
	want := f.checks.Load() + 3
	testkit.Await(f, "further checks have run", func() bool { return f.checks.Load() >= want })
}

func isCanceled(err error) bool { return err != nil && strings.Contains(err.Error(), "57014") }

func cancelsOnlyOverdueWaits(f *fixture) {
	holder := f.begin(lock(1))
	const share = `SELECT pg_advisory_xact_lock_shared(1)`
	unwatched := run(f.begin(Key(1).Unlimit()), share)
	patient := run(f.begin(Key(2).Unlimit()), share)
	defer f.watcher.Watch(2, time.Hour).Stop()
	slowTx, blockedTx := f.begin(Key(3).Unlimit()), f.begin(Key(4).Unlimit())
	slow, blocked := f.watcher.Watch(3, shortTimeout), f.watcher.Watch(4, shortTimeout)
	slowResult := run(slowTx, `SELECT pg_sleep(0.3)`)
	if err := run(blockedTx, `SELECT pg_sleep(0.1); `+lock(1))(); !isCanceled(err) || !f.watcher.HasCanceled(4) || !blocked.Stop() {
		f.Errorf("the blocked work ended with %v", err)
	}
	if err := slowResult(); err != nil || f.watcher.HasCanceled(3) || slow.Stop() {
		f.Errorf("the slow work ended with %v", err)
	}
	testkit.NoError(f, holder.Rollback())
	testkit.NoError(f, unwatched())
	testkit.NoError(f, patient())
}

// delayCancellation makes a check pause between finding an overdue wait and canceling it. It starts such a wait, which
// runs then afterwards, and lets that wait succeed during the pause. resume ends the pause.
func (f *fixture) delayCancellation(then string) (tx *sql.Tx, watch *Watch, result, resume func() error) {
	_, err := f.db.Exec(`ALTER FUNCTION pg_cancel_backend RENAME TO cancel_now;
		CREATE FUNCTION pg_catalog.pg_cancel_backend(int) RETURNS bool LANGUAGE sql AS '` + lock(2) + `; SELECT cancel_now($1)'`)
	testkit.NoError(f, err)
	holder, pause := f.begin(lock(1)), f.begin(lock(2))
	tx, watch = f.begin(Key(1).Unlimit()), f.watcher.Watch(1, shortTimeout)
	result = run(tx, lock(1)+"; "+then)
	f.awaitWaiter("objid = 2")
	testkit.NoError(f, holder.Rollback())
	return tx, watch, result, pause.Rollback
}

func stopOutlastsALateCancellation(f *fixture) {
	tx, watch, result, resume := f.delayCancellation(`SELECT`)
	testkit.NoError(f, result())
	var stopping sync.WaitGroup
	stopping.Go(func() {
		watch.Stop()
		if _, err := tx.Exec(`SELECT pg_sleep(0.3)`); err != nil {
			f.Errorf("the next statement failed: %v", err)
		}
	})
	testkit.Await(f, "Stop has begun", func() bool {
		f.watcher.mu.Lock()
		defer f.watcher.mu.Unlock()
		return watch.stopped
	})
	testkit.NoError(f, resume())
	stopping.Wait()
}

func barrierOutlastsALateCancellation(f *fixture) {
	_, watch, result, resume := f.delayCancellation(Key(1).Barrier())
	defer watch.Stop()
	f.awaitWaiter("classid = " + checkedClass)
	testkit.NoError(f, resume())
	if err := result(); !isCanceled(err) {
		f.Errorf("the barrier ended with %v", err)
	}
}

func barrierPreventsCancellations(f *fixture) {
	holder, tx := f.begin(lock(1)), f.begin(Key(1).Unlimit()+"; "+Key(1).Barrier())
	defer f.watcher.Watch(1, shortTimeout).Stop()
	result := run(tx, lock(1))
	f.awaitWaiter("objid = 1")
	f.awaitChecks()
	testkit.NoError(f, holder.Rollback())
	testkit.NoError(f, result())
}

func fastWorkIsNotChecked(f *fixture) {
	watch := f.watcher.Watch(1, time.Hour)
	f.begin(Key(1).Unlimit())
	watch.Stop()
	f.watcher.Close()
	if n := f.checks.Load(); n > 0 {
		f.Errorf("%d checks have run", n)
	}
}
