//go:build integration

package local

import (
	"context"
	"database/sql"
	"io"
	"math"
	"regexp"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/assent-tx/assent"
	"github.com/assent-tx/assent/internal/agent"
	"github.com/assent-tx/assent/internal/agent/mysql"
	"github.com/assent-tx/assent/internal/protocol/localcommit"
	"github.com/assent-tx/assent/internal/test/support/pgtest"
	"github.com/assent-tx/assent/internal/test/support/proxytest"
	"github.com/assent-tx/assent/internal/test/support/testkit"
)

// with returns the checks of another agent of the same database, whose settings come from the function.
func (c *checks) with(t *testing.T, settings func(dsn string) agent.Opener) *checks {
	other := *c.server
	other.settings = settings
	return newChecks(t, &other, c.name)
}

// concurrentChecks mixes all kinds of rows, and leaves the marks open until every check has responded.
func (c *checks) concurrentChecks(t *testing.T) {
	want := map[string]localcommit.Result{}
	for i := range 24 {
		id := assent.NewID()
		switch i % 8 {
		case 0:
			tx, _ := begin(t, c.db, sql.LevelDefault)
			defer func() { testkit.NoError(t, tx.Rollback()) }()
			testkit.NoError(t, c.mark(t, tx, id))
			want[id] = localcommit.Open
		case 1:
			c.want(t, id, localcommit.RolledBack)
			want[id] = localcommit.RolledBack
		case 2:
			want[id] = localcommit.RolledBack
		default:
			want[id] = resultOf[c.commit(t, id)]
		}
	}
	var calls sync.WaitGroup
	for id, result := range want {
		calls.Go(func() { c.want(t, id, result) })
	}
	calls.Wait()
}

func (c *checks) behindPooler(t *testing.T, pg *pgtest.Cluster) {
	dsn := pg.Bouncer(t, "pool_mode = transaction", "default_pool_size = 2").DSN(c.name)
	c.with(t, func(string) agent.Opener { return c.settings(dsn) }).concurrentChecks(t)
}

// The database's timeout is shorter than the check's wait for an open mark. A check that fails counts as an outage.
func (c *checks) shortStatementTimeout(t *testing.T) {
	impatient := c.with(t, func(dsn string) agent.Opener { return c.settings(dsn + "&statement_timeout=95") })
	tx, id := begin(t, c.db, sql.LevelDefault)
	testkit.NoError(t, c.mark(t, tx, id))
	testkit.Await(t, "a check finds the mark open", func() bool { // on a busy machine, another statement may time out
		result, _ := impatient.call(t.Context(), id, "", "")
		return result == localcommit.Open
	})
	testkit.NoError(t, tx.Rollback())
}

func (c *checks) withoutMultiStatements(t *testing.T) {
	c.with(t, func(dsn string) agent.Opener {
		return &mysql.Settings{Connection: agent.Connection{DSN: dsn}, NoMultiStatements: true}
	}).concurrentChecks(t)
}

func (c *checks) roundTrips(t *testing.T) {
	var requests atomic.Int64
	address := regexp.MustCompile(`127\.0\.0\.1:\d+`).FindString(c.dsn(c.admin, c.name))
	proxy := proxytest.Intercept(t, address, func(context.Context, io.Writer) proxytest.Filter {
		var sending atomic.Bool
		return func(toServer bool, _ []byte) proxytest.Verdict {
			if wasSending := sending.Swap(toServer); toServer && !wasSending {
				requests.Add(1)
			}
			return proxytest.Forward
		}
	})
	c = c.with(t, func(dsn string) agent.Opener { return c.settings(strings.Replace(dsn, address, proxy.Address, 1)) })
	ids := make([]string, 20)
	for i := range ids {
		ids[i] = assent.NewID()
		c.commit(t, ids[i])
	}
	for _, tt := range []struct {
		ids   []string
		limit int64
	}{{ids[:1], 1}, {ids, 5}} {
		fewest := int64(math.MaxInt64)
		for round := 0; round < 50 && fewest > tt.limit; round++ { // some also connect, prepare, or form small groups
			before := requests.Load()
			var calls sync.WaitGroup
			for _, id := range tt.ids {
				calls.Go(func() { c.want(t, id, localcommit.Committed) })
			}
			calls.Wait()
			fewest = min(fewest, requests.Load()-before)
		}
		if fewest < 1 || fewest > tt.limit {
			t.Errorf("%d checks took %d round trips, want 1 to %d", len(tt.ids), fewest, tt.limit)
		}
	}
}

// usesTheKey checks while the statistics say that the table is tiny. The server would then prefer to read all of it.
func (c *checks) usesTheKey(t *testing.T) {
	const name, checks = "plans", 20
	c.sql(t, c.adminDatabase, `CREATE DATABASE `+name)
	c.sql(t, name, `CREATE TABLE orders (id text PRIMARY KEY)`)
	scans := func(column string) int {
		n, err := strconv.Atoi(c.sql(t, name, `SELECT `+column+` FROM pg_stat_user_tables WHERE relname = 'decision'`))
		testkit.NoError(t, err)
		return n
	}
	t.Run("checks", func(t *testing.T) { // the sessions report their statistics when they end
		c, id := newChecks(t, c.server, name), assent.NewID()
		c.commit(t, id)
		c.sql(t, name, `VACUUM ANALYZE assent_local.decision`)
		for range checks {
			c.want(t, id, localcommit.Committed)
		}
	})
	testkit.Await(t, "the scans are counted", func() bool { return scans("seq_scan + idx_scan") >= checks })
	if n := scans("idx_scan"); n < checks {
		t.Errorf("only %d of %d checks used the key", n, checks)
	}
}
