//go:build deep

package pgtest

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"sync"
	"syscall"
	"testing"
	"time"

	"go.uber.org/goleak"

	"github.com/assent-tx/assent/internal/test/support/testkit"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// A prepared transaction survives a crash, an immediate stop and a fast stop. An unprepared
// one does not.
func TestPreparedTransactionsSurviveRestarts(t *testing.T) {
	c := Start(t, "max_prepared_transactions = 7")
	ctx := t.Context()
	if got, err := c.Query(ctx, "postgres", "SHOW max_prepared_transactions"); got != "7" || err != nil {
		t.Fatalf("max_prepared_transactions = %q, %v; want 7", got, err)
	}
	if err := c.SQL(ctx, "postgres", "CREATE TABLE t (id int)", "BEGIN; INSERT INTO t VALUES (1); PREPARE TRANSACTION 'one'"); err != nil {
		t.Fatal(err)
	}
	for _, end := range []func(){c.Kill, c.Stop, c.Shutdown} {
		end()
		if c.Running() || c.SQL(ctx, "postgres", "SELECT 1") == nil {
			t.Fatal("the server still runs")
		}
		if err := c.Restart(); err != nil {
			t.Fatal(err)
		}
		if got, err := c.Query(ctx, "postgres", "SELECT gid FROM pg_prepared_xacts", "SELECT count(*) FROM t"); got != "one\n0" || err != nil {
			t.Fatalf("got %q, %v; want one prepared transaction and no rows", got, err)
		}
	}
	if err := c.SQL(ctx, "postgres", "COMMIT PREPARED 'one'"); err != nil {
		t.Fatal(err)
	}
	if got, err := c.Query(ctx, "postgres", "SELECT id FROM t"); got != "1" || err != nil {
		t.Fatalf("id = %q, %v; want 1", got, err)
	}
	if err := c.SQL(ctx, "postgres", "SELECT 1/0"); err == nil {
		t.Error("a failing statement went unnoticed")
	}
}

// A standby replicates the primary and can be promoted. The former primary can then follow it.
func TestStandbyReplicatesAndCanBePromoted(t *testing.T) {
	one, ctx := Start(t), t.Context()
	if err := one.SQL(ctx, "postgres", "CREATE TABLE t (id int)", "BEGIN; INSERT INTO t VALUES (1); PREPARE TRANSACTION 'one'"); err != nil {
		t.Fatal(err)
	}
	two := one.Standby(t)
	if err := two.SQL(ctx, "postgres", "INSERT INTO t VALUES (1)"); err == nil {
		t.Error("a standby accepted a write")
	}
	if err := one.SQL(ctx, "postgres", "INSERT INTO t VALUES (2)"); err != nil {
		t.Fatal(err)
	}
	one.Shutdown()
	if err := two.Promote(ctx); err != nil {
		t.Fatal(err)
	}
	if err := one.Follow(two); err != nil {
		t.Fatal(err)
	}
	if err := one.Restart(); err != nil {
		t.Fatal(err)
	}
	if err := two.SQL(ctx, "postgres", "COMMIT PREPARED 'one'", "INSERT INTO t VALUES (3)"); err != nil {
		t.Fatal(err)
	}
	var got string
	var err error
	if !testkit.Poll(func() bool {
		got, err = one.Query(ctx, "postgres", "SELECT string_agg(id::text, ' ' ORDER BY id) FROM t")
		return got == "1 2 3" && err == nil
	}) {
		t.Fatalf("the former primary has %q, %v", got, err)
	}
}

// WaitFor blocks while the checkpointer is suspended. Once it returns, commits wait for the
// standby.
func TestWaitForBlocksUntilReplicationIsSynchronous(t *testing.T) {
	c := Start(t)
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	ask := func(query string) int {
		t.Helper()
		out, err := c.Query(ctx, "postgres", query)
		n, wrong := strconv.Atoi(out)
		if err := errors.Join(err, wrong); err != nil {
			t.Fatal(err)
		}
		return n
	}
	// blocks starts f, and returns when a session waits for the event.
	blocks := func(event string, f func() error) <-chan error {
		t.Helper()
		done := make(chan error, 1)
		go func() { done <- f() }()
		for ask("SELECT count(*) FROM pg_stat_activity WHERE wait_event LIKE '"+event+"%'") == 0 {
			if len(done) > 0 {
				t.Fatalf("returned without a wait for %s: %v", event, <-done)
			}
		}
		return done
	}
	checkpointer := ask("SELECT pid FROM pg_stat_activity WHERE backend_type = 'checkpointer'")
	if err := syscall.Kill(checkpointer, syscall.SIGSTOP); err != nil {
		t.Fatal(err)
	}
	goOn := sync.OnceValue(func() error { return syscall.Kill(checkpointer, syscall.SIGCONT) })
	defer func() { _ = goOn() }() // or the server would not stop
	set := blocks("CheckpointStart", func() error { return c.WaitFor(ctx, "nobody") })
	if err := errors.Join(goOn(), <-set); err != nil {
		t.Fatal(err)
	}
	commit := blocks("SyncRep", func() error { return c.SQL(ctx, "postgres", "CREATE TABLE t (id int)") })
	if err := errors.Join(c.WaitFor(ctx, ""), <-commit); err != nil {
		t.Fatal(err)
	}
}

func TestBouncerForwardsToTheServer(t *testing.T) {
	c := Start(t)
	b := c.Bouncer(t, "pool_mode = transaction")
	if got, err := c.at(b.Port).Query(t.Context(), "postgres", "SHOW port"); got != fmt.Sprint(c.Port) || err != nil {
		t.Errorf("port = %q, %v; want the server's", got, err)
	}
}
