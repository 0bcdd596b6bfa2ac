//go:build integration

package local

import (
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/assent-tx/assent"
	"github.com/assent-tx/assent/internal/agent"
	"github.com/assent-tx/assent/internal/protocol/cleanup"
	"github.com/assent-tx/assent/internal/protocol/localcommit"
	"github.com/assent-tx/assent/internal/test/support/porttest"
	"github.com/assent-tx/assent/internal/test/support/testkit"
	"github.com/assent-tx/assent/participant"
)

// oldID returns the id of the nth of many old transactions in shard 0.
func oldID(n int) string { return fmt.Sprintf("01000000-0000-7000-8000-%012x", n) }

// installation opens an agent of the service "shop". Closing it is optional.
func (s *server) installation(t *testing.T, database, dsn string) (c *checks, closeAgent func()) {
	unused := "http://" + porttest.Address(t)
	settings := &agent.Settings{Service: "shop", Coordinator: unused, Database: s.settings(dsn)}
	a, err := agent.Open(t.Context(), settings, unused, nil, slog.New(slog.NewTextHandler(t.Output(), nil)))
	testkit.NoError(t, err)
	closeAgent = sync.OnceFunc(a.Close)
	t.Cleanup(closeAgent)
	identity := participant.RegistrationFor(a.Resource(), "").Identity
	return &checks{server: s, name: "shop", identity: identity, db: s.open(t, s.admin, database), agent: a.Resource()}, closeAgent
}

func (c *checks) ownScope() string { return localcommit.OwnScope(c.name, token, cluster, c.identity) }

func (c *checks) exec(t *testing.T, statement string) {
	t.Helper()
	_, err := c.db.ExecContext(t.Context(), statement)
	testkit.NoError(t, err)
}

func (c *checks) insertMark(t *testing.T, id, scope string) {
	c.exec(t, `INSERT INTO `+c.table+` (txn, committed, scope) VALUES ('`+id+`', TRUE, '`+scope+`')`)
}

func (c *checks) marks(t *testing.T) (ids []string) {
	rows, err := c.db.QueryContext(t.Context(), `SELECT txn FROM `+c.table+` WHERE committed ORDER BY txn`)
	testkit.NoError(t, err)
	defer rows.Close()
	for rows.Next() {
		var id string
		testkit.NoError(t, rows.Scan(&id))
		ids = append(ids, id)
	}
	testkit.NoError(t, rows.Err())
	return ids
}

func (c *checks) forget(t *testing.T, below string) {
	_, err := c.call(t.Context(), assent.NewID(), below, "")
	testkit.NoError(t, err)
}

func (c *checks) awaitMarks(t *testing.T, want ...string) {
	t.Helper()
	testkit.Await(t, fmt.Sprint("the marks are ", want), func() bool { return slices.Equal(c.marks(t), want) })
}

// A mark that is planted among the rows that say no survives unless those are read again.
func (s *system) cleanupKeepsItsProgress(t *testing.T) {
	const refusals = 21_000 // more than two pages
	s.sql(t, s.adminDatabase, `CREATE DATABASE aged`)
	c, closeAgent := s.installation(t, "aged", s.dsn(s.admin, "aged"))
	values := make([]string, refusals)
	for n := range values {
		values[n] = `('` + oldID(2*n) + `', FALSE)`
	}
	c.exec(t, `INSERT INTO `+s.table+` (txn, committed) VALUES `+strings.Join(values, ","))
	c.insertMark(t, oldID(1), localcommit.Scope(c.name, token))
	c.insertMark(t, oldID(2*refusals-1), c.ownScope())
	c.forget(t, oldID(2*refusals))
	c.awaitMarks(t)
	closeAgent()

	c, _ = s.installation(t, "aged", s.dsn(s.admin, "aged"))
	c.insertMark(t, oldID(3), c.ownScope())
	c.insertMark(t, oldID(2*refusals+1), c.ownScope())
	c.forget(t, oldID(2*refusals+2))
	c.awaitMarks(t, oldID(3))
	if left := s.sql(t, "aged", `SELECT count(*) FROM `+s.table+` WHERE NOT committed AND txn LIKE '0100%'`); left != fmt.Sprint(refusals) {
		t.Errorf("%s of %d rows that say no are left", left, refusals)
	}
}

// Each case has a database with the schemas "production" and "staging", whose agent cleans up.
func (s *system) neighbors(t *testing.T) {
	s.sql(t, s.adminDatabase, `CREATE USER staging`)
	const rename = `UPDATE production.assent_watermark SET shard = 1 << 20, forgotten = 'other' WHERE shards = -4`
	for i, test := range []struct {
		name, user, change string
		keepsShared        bool
	}{
		{"the same service", s.admin, `SELECT`, true},
		{"another service", s.admin, rename, false},
		{"tables that the role may not read", "staging", rename, true},
	} {
		t.Run(test.name, func(t *testing.T) {
			database := fmt.Sprint("neighbors", i)
			s.sql(t, s.adminDatabase, `CREATE DATABASE `+database)
			s.sql(t, database, `CREATE SCHEMA production`, `CREATE SCHEMA staging AUTHORIZATION staging`)
			production, _ := s.installation(t, database, s.dsn(s.admin, database)+"&search_path=production")
			s.sql(t, database, `GRANT SELECT, INSERT, DELETE ON assent_local.decision TO staging`, test.change)
			staging, _ := s.installation(t, database, s.dsn(test.user, database)+"&search_path=staging")

			shared, other, copied := oldID(1), oldID(2), oldID(3)
			staging.insertMark(t, shared, localcommit.Scope("shop", token))
			staging.insertMark(t, other, production.ownScope())
			staging.insertMark(t, copied, localcommit.OwnScope("shop", token, "the cluster of a copy's original", staging.identity))
			staging.insertMark(t, oldID(4), staging.ownScope())
			staging.forget(t, oldID(5))
			if test.keepsShared {
				staging.awaitMarks(t, shared, other, copied)
				production.want(t, shared, localcommit.Committed)
			} else {
				staging.awaitMarks(t, other, copied)
			}
		})
	}
}

func (s *system) failingCleanup(t *testing.T) {
	s.sql(t, s.adminDatabase, `CREATE DATABASE failing`)
	c, _ := s.installation(t, "failing", s.dsn(s.admin, "failing"))
	c.exec(t, `CREATE TABLE receipt (txn text REFERENCES assent_local.decision)`)
	c.insertMark(t, oldID(1), c.ownScope())
	c.exec(t, `INSERT INTO receipt VALUES ('`+oldID(1)+`')`)
	c.forget(t, oldID(2))
	testkit.Await(t, "the clean-up fails", func() bool { return cleanup.Of(c.agent).AgeMs > 0 })
	listing := httptest.NewRecorder()
	handler := participant.NewHandler("shop", c.agent, participant.Limits{}, nil)
	handler.ServeHTTP(listing, testkit.LocalRequest(http.MethodGet, "/in-doubt", nil))
	if body := listing.Body.String(); !strings.Contains(body, `"cleanup_failure":{"age_ms":`) || !strings.Contains(body, "23503") {
		t.Errorf("the listing does not report the failure: %s", body)
	}

	c.exec(t, `DROP TABLE receipt`)
	c.awaitMarks(t)
	testkit.Await(t, "the failure has ended", func() bool { return cleanup.Of(c.agent) == cleanup.Failure{} })
}
