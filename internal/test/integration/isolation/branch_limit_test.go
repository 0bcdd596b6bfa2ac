//go:build integration

package isolation

import (
	"encoding/json"
	"fmt"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/assent-tx/assent/internal/agent"
	"github.com/assent-tx/assent/internal/agent/mysql"
	"github.com/assent-tx/assent/internal/agent/postgres"
	"github.com/assent-tx/assent/internal/agent/sqlagent"
	"github.com/assent-tx/assent/internal/node/findings"
	"github.com/assent-tx/assent/internal/node/server/rest"
	"github.com/assent-tx/assent/internal/protocol/wire"
	"github.com/assent-tx/assent/internal/test/support/mysqltest"
	"github.com/assent-tx/assent/internal/test/support/pgtest"
	"github.com/assent-tx/assent/internal/test/support/testkit"
)

// A pool of 12 has room for 6 open branches and 2 spares.
const connections, limit = 12, 6

// Transactions fill both agents' limits, and then each needs a branch at the other agent. No two share a key.
func TestOppositeOrdersAtTheBranchLimit(t *testing.T) {
	t.Parallel()
	server, mariaDB := pgtest.Start(t, "max_connections=200"), mysqltest.Start(t, mysqltest.Options{})
	bouncer := server.Bouncer(t, "pool_mode = transaction", fmt.Sprint("default_pool_size = ", connections))
	type database func(*testing.T, sqlagent.Sessions) agent.Opener
	onPostgres := func(roleOptions string, dsn func(name string) string) database {
		return func(t *testing.T, s sqlagent.Sessions) agent.Opener {
			s.AllowSQL, s.Isolation = true, "read committed"
			return &postgres.Settings{Connection: agent.Connection{DSN: dsn(newDatabase(t, server, roleOptions))}, Sessions: s}
		}
	}
	direct, pooled := onPostgres("", server.DSN), onPostgres("", bouncer.DSN)
	limitedRole := onPostgres(fmt.Sprint("CONNECTION LIMIT ", limit+4), func(name string) string {
		return fmt.Sprintf("postgres://%s@127.0.0.1:%d/%s?sslmode=disable", name, server.Port, name)
	})
	onMySQL := func(t *testing.T, s sqlagent.Sessions) agent.Opener {
		s.AllowSQL, s.Isolation = true, "read committed"
		return &mysql.Settings{Connection: agent.Connection{DSN: mariaDB.DSN(mariaDB.Database(t, createItems))}, Sessions: s}
	}
	allowed := sqlagent.Sessions{AllowSpareBranches: true}
	var cases sync.WaitGroup // the cases mostly wait, so they all run at once, whatever -parallel is
	defer cases.Wait()
	for name, c := range map[string]struct {
		database    database
		sessions    sqlagent.Sessions
		olderReader bool
		stalls      bool
	}{
		"PostgreSQL":             {database: direct},
		"a pooler with the flag": {database: pooled, sessions: allowed},
		"MySQL with the flag":    {database: onMySQL, sessions: allowed},

		"a pooler":                   {database: pooled, stalls: true},
		"MySQL":                      {database: onMySQL, stalls: true},
		"an explicit limit":          {database: direct, sessions: sqlagent.Sessions{MaxOpenBranches: limit}, stalls: true},
		"a role with no room":        {database: limitedRole, stalls: true},
		"an older reader stays open": {database: direct, olderReader: true, stalls: true},
	} {
		cases.Go(func() {
			t.Run(name, func(t *testing.T) {
				c.sessions.MaxConnections, c.sessions.OpenIdle = connections, 2*patience
				s := startSystem(t, 3, func(string) agent.Opener { return c.database(t, c.sessions) })
				s.crossOver(t, c.olderReader, c.stalls)
			})
		})
	}
}

// crossOver requires all transactions to commit. If they should stall, it first requires the finding, and rolls back the oldest.
func (s *system) crossOver(t *testing.T, olderReader, stalls bool) {
	insert := func(tx *transaction, service string, id int) error {
		got, err := tx.do(t.Context(), statement(service, fmt.Sprint("item/", id), wire.Exclusive, fmt.Sprintf("INSERT INTO item VALUES (%d, 0)", id)))
		if got.Abort != nil {
			return fmt.Errorf("aborted: %+v", *got.Abort)
		}
		return err
	}
	var oldest *transaction
	each := limit
	if olderReader {
		oldest, each = s.begin(t), limit-1
		for _, service := range services {
			_, err := oldest.do(t.Context(), statement(service, "report", wire.Shared, "SELECT 1"))
			testkit.NoError(t, err)
		}
	}
	all := make([]*transaction, 2*each)
	for i := range all {
		all[i] = s.begin(t)
		testkit.NoError(t, insert(all[i], services[i%2], i))
	}
	if stalls && oldest == nil {
		oldest = all[0]
	}
	ended := make(chan error, len(all))
	for i, tx := range all {
		go func() {
			err := insert(tx, services[1-i%2], i)
			if tx == oldest {
				ended <- nil
				return
			}
			if err == nil {
				var got wire.Transaction
				if got, err = s.Commit(t.Context(), tx.id, wire.WaitCompleted); err == nil && got.State != wire.TxnCommitted {
					err = fmt.Errorf("%s: %+v", got.State, got.Abort)
				}
			}
			ended <- err
		}()
	}
	if stalls {
		s.awaitFindings(t, "branch_limit east", "branch_limit west")
		testkit.Await(t, "the metric shows two stalled services", func() bool {
			n, _ := testkit.LookupMetric(testkit.Get(t, s.URL()+"/metrics"), "assent_finding", `kind="branch_limit"`)
			return n == 2
		})
		_, err := s.Rollback(t.Context(), oldest.id)
		testkit.NoError(t, err)
	}
	for range all {
		if err := <-ended; err != nil {
			t.Error(err)
		}
	}
	s.awaitFindings(t)
}

// awaitFindings waits until the two services have exactly these findings, each given as its kind and subject.
func (s *system) awaitFindings(t *testing.T, want ...string) {
	t.Helper()
	testkit.Poller{Timeout: time.Minute, Interval: 200 * time.Millisecond}.Eventually(t, func() error {
		var list rest.FindingList
		testkit.NoError(t, json.Unmarshal([]byte(testkit.Get(t, s.URL()+"/v1/findings")), &list))
		var got []string
		for _, f := range list.Findings {
			if slices.Contains(services[:], f.Subject) && f.Severity != string(findings.Notice) {
				got = append(got, f.Kind+" "+f.Subject)
			}
		}
		if slices.Sort(got); !slices.Equal(got, want) {
			return fmt.Errorf("the findings are %q, want %q", got, want)
		}
		return nil
	})
}
