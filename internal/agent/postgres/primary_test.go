//go:build integration

package postgres

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/assent-tx/assent/internal/agent"
	"github.com/assent-tx/assent/internal/test/support/pgtest"
	"github.com/assent-tx/assent/internal/test/support/proxytest"
	"github.com/assent-tx/assent/internal/test/support/testkit"
	"github.com/assent-tx/assent/participant"
)

func TestAgentLeavesAFormerPrimary(t *testing.T) {
	t.Parallel()
	old := &fixture{Cluster: pgtest.Start(t)}
	dsn, address := old.database(t), fmt.Sprint("127.0.0.1:", old.Port)
	promoted := old.Standby(t)
	if err := old.WaitFor(t.Context(), "standby"); err != nil {
		t.Fatal(err)
	}
	var silent atomic.Bool
	proxy := proxytest.Intercept(t, address, func(context.Context, io.Writer) proxytest.Filter {
		return func(bool, []byte) proxytest.Verdict {
			if silent.Load() {
				return proxytest.Discard
			}
			return proxytest.Forward
		}
	})
	prepareAt := func(first string) (*database, string) {
		a, id := start(t, strings.Replace(dsn, address, fmt.Sprint(first, ",127.0.0.1:", promoted.Port), 1), nil), newID()
		vote(t, a, prepareCall(id, op(`{"sql":"INSERT INTO effect (marker) VALUES ('`+id+`')"}`)), "yes", "")
		return a, id
	}
	direct, directID := prepareAt(address)
	proxied, proxiedID := prepareAt(proxy.Address)
	if err := promoted.Promote(t.Context()); err != nil {
		t.Fatal(err)
	}
	db := open(t, strings.Replace(dsn, address, fmt.Sprint("127.0.0.1:", promoted.Port), 1))
	commit := func(t *testing.T, a *database, id string) {
		// All attempts share one long timeout, so that no connection is discarded merely because an attempt timed out.
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		testkit.Eventually(t, func() error {
			_, err := a.Finish(ctx, finishCall(id, participant.PhaseCommit))
			return err
		})
		if n := queryValue[int](t, db, `SELECT count(*) FROM effect WHERE marker = $1`, id); n != 1 {
			t.Errorf("the new primary has %d effects of the acknowledged commit, want 1", n)
		}
	}

	t.Run("silent", func(t *testing.T) {
		silent.Store(true)
		started := make(chan error, 1)
		go func() {
			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			defer cancel()
			started <- tryOpen(ctx, proxied.pool.Config().ConnString())
		}()
		commit(t, proxied, proxiedID)
		if err := <-started; err != nil {
			t.Errorf("a new agent does not start: %v", err)
		}
		next := proxied.pool.Config().ConnConfig
		proxied.primary.preferLatest(next)
		if int(next.Port) != promoted.Port {
			t.Error("the next connection tries the silent host first")
		}
	})
	t.Run("read-only", func(t *testing.T) {
		err := old.SQL(t.Context(), "postgres",
			`ALTER SYSTEM SET synchronous_standby_names = ''`, `ALTER SYSTEM SET default_transaction_read_only = on`, `SELECT pg_reload_conf()`)
		if err != nil {
			t.Fatal(err)
		}
		testkit.Eventually(t, func() error {
			err := tryOpen(t.Context(), dsn)
			if _, waits := errors.AsType[*agent.UnreachableError](err); !waits {
				return errors.Join(errors.New("a starting agent does not wait"), err)
			}
			return nil
		})
		commit(t, direct, directID)
	})
}
