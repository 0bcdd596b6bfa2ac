//go:build integration

package local

import (
	"net/http"
	"strings"
	"testing"

	"github.com/assent-tx/assent/internal/agent/mysql"
	"github.com/assent-tx/assent/internal/agent/postgres"
	"github.com/assent-tx/assent/internal/test/support/testkit"
)

// unusableMarks follows each remedy of the finding.
func (s *system) unusableMarks(t *testing.T) {
	awaitFinding := func(when string, want bool) {
		t.Helper()
		testkit.Await(t, when, func() bool {
			s.request(t, http.MethodPost, "/v1/services/shop-db:verify") // this probes the agent without the usual wait
			findings := s.request(t, http.MethodGet, "/v1/findings")
			return strings.Contains(findings, `"local_commits_off"`) == want && (!want || strings.Contains(findings, "MARKS_MISSING"))
		})
	}
	placeOrder := func() error {
		local, order := s.order(t)
		_, err := s.Client.Commit(t.Context(), local, payment(order))
		return err
	}
	s.stopAgent() // the previous test may have stopped it already
	s.stopAgent = s.startAgent(t, "shop-db")
	testkit.NoError(t, placeOrder())
	s.sql(t, "shop", s.hideMarks...)
	awaitFinding("an idle agent reports that the marks have vanished", true)

	s.stopAgent()
	withoutLocalCommits := s.settings(s.dsn("agent", "shop"))
	switch settings := withoutLocalCommits.(type) {
	case *postgres.Settings:
		settings.NoLocalCommits = true
	case *mysql.Settings:
		settings.NoLocalCommits = true
	}
	s.stopAgent = s.startAgentOf(t, "shop-db", withoutLocalCommits)
	awaitFinding("an agent with --no-local-commits reports nothing", false)

	s.stopAgent()
	s.stopAgent = s.startAgent(t, "shop-db")
	awaitFinding("an agent that starts without the marks reports that", true)

	s.sql(t, "shop", s.restoreMarks...)
	s.stopAgent()
	s.stopAgent = s.startAgent(t, "shop-db")
	awaitFinding("the restored marks clear the finding", false)
	testkit.NoError(t, placeOrder())
}
