//go:build integration

package joint

import (
	"encoding/json"
	"fmt"
	"net/http"
	"os"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/assent-tx/assent/internal/protocol/joint"
	"github.com/assent-tx/assent/internal/protocol/txnid"
	"github.com/assent-tx/assent/internal/test/support/pgtest"
	"github.com/assent-tx/assent/internal/test/support/testkit"
)

// findings returns the JSON of a service's findings, by kind.
func (s *system) findings(t *testing.T, service string) map[string]string {
	t.Helper()
	var response struct{ Findings []json.RawMessage }
	testkit.NoError(t, json.Unmarshal([]byte(testkit.Get(t, s.URL+"/v1/findings")), &response))
	byKind := map[string]string{}
	for _, text := range response.Findings {
		var f struct{ Kind, Subject string }
		if testkit.NoError(t, json.Unmarshal(text, &f)); f.Subject == service {
			byKind[f.Kind] = string(text)
		}
	}
	return byKind
}

func (s *system) awaitFinding(t *testing.T, d *database, kind string, texts ...string) (finding string) {
	t.Helper()
	testkit.Eventually(t, func() error {
		finding = s.findings(t, d.Service)[kind]
		for _, text := range texts {
			if !strings.Contains(finding, text) {
				return fmt.Errorf("the finding %s lacks %q: %s", kind, text, finding)
			}
		}
		return nil
	})
	return finding
}

func TestStuckBranchesHaveAFinding(t *testing.T) {
	t.Parallel()
	s := start(t)
	a, b, silent := s.postgreSQL(t, "a"), s.postgreSQL(t, "b"), s.postgreSQL(t, "silent")
	open, waiting := prepared(t, a, b), abandoned(t, true, silent, b)
	testkit.NoError(t, open.Exec(t.Context(), open.Decider, open.DecideStatement()))
	silent.agentPath.SetDown(true)
	foreign, replaced := begin(t, readCommitted, a, b), begin(t, readCommitted, a, b)
	foreign.Decider.Cluster, replaced.Decider.Identity = strings.Repeat("c", 32), strings.Repeat("d", 32)
	for _, e := range []*entry{foreign, replaced} {
		testkit.NoError(t, e.Prepare(t.Context(), b.Database))
	}
	s.recovering.Store(true)
	s.awaitFinding(t, b, "joint_branch_stuck", "b holds 4 branches of joint commits",
		"uncommitted for "+open.ID+" (decided by a)", "does not respond for "+waiting.ID+" (decided by silent)",
		"Another cluster is named for "+foreign.ID, "removed or replaced for "+replaced.ID)
	if all := s.findings(t, "b"); len(all) != 1 {
		t.Errorf("the branches have other findings too: %v", all)
	}

	runbook := string(testkit.Value(os.ReadFile("../../../../docs/reference/runbook.md"))(t))
	findSessions := regexp.MustCompile(`SELECT pid, xact_start[^;]*`).FindString(runbook)
	if n := a.count(t, "(SELECT pg_terminate_backend(pid) FROM ("+findSessions+") sessions) ended"); n != 1 {
		t.Errorf("the runbook's query finds %d sessions, want 1", n)
	}
	silent.agentPath.SetDown(false)
	s.awaitFinding(t, b, "joint_branch_stuck", "b holds 2 branches")
	open.want(t, false)
	waiting.want(t, true)
	for _, e := range []*entry{foreign, replaced} {
		testkit.NoError(t, e.Finish(t.Context(), b.Database, false))
	}
	testkit.Await(t, "the finding is gone", func() bool { return len(s.findings(t, "b")) == 0 })
}

// The database goes back to a backup, and has no transaction in the history that could reveal it.
func TestRestoredDatabaseNamesTheTimeToCheck(t *testing.T) {
	t.Parallel()
	s, server := start(t), pgtest.Start(t)
	a, b := s.postgreSQL(t, "a"), s.attach(t, "b", address(server.Port), "postgres", "")
	lastProbe := txnid.Floor(uint64(time.Now().Add(-time.Hour).Truncate(time.Second).UnixMilli()))
	b.exec(t, "DELETE FROM assent_local.decision")
	insertMarks(t, b, lastProbe.UnixMs(), 1, joint.Scope(b.Database.Database))
	restore := server.Backup(t)
	b.DB.SetMaxIdleConns(0)
	completed(t, a, b)
	lost := time.Now()
	if status, body := testkit.Send(t.Context(), t, http.MethodPost, s.URL+"/v1/services/b:verify", `{}`); status != http.StatusOK {
		t.Fatalf("verify: %d %s", status, body)
	}
	testkit.Await(t, "the node has seen the server", func() bool {
		return !strings.Contains(testkit.Get(t, s.URL+"/v1/services/b/lost-commits"), `"running":true`)
	})
	restore()

	from := time.UnixMilli(int64(lastProbe.UnixMs())).UTC().Format(time.RFC3339)
	finding := s.awaitFinding(t, b, "joint_commits_unverified", "Lost joint commits cannot be listed", "after "+from+" and before ")
	_, rest, _ := strings.Cut(finding, " and before ")
	if until := testkit.Value(time.Parse(time.RFC3339, rest[:len(from)]))(t); until.Before(lost) {
		t.Errorf("the time span ends before the lost commit at %s: %s", lost, finding)
	}
	if body := testkit.Get(t, s.URL+"/v1/services/b/lost-commits"); !strings.Contains(body, "after "+from) {
		t.Errorf("the verification lacks the time span: %s", body)
	}
	if all := s.findings(t, "a"); len(all) > 0 {
		t.Errorf("the other database has findings: %v", all)
	}
}
