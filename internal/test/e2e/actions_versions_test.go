//go:build deep

package e2e

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"testing"
	"time"

	"github.com/assent-tx/assent"
	"github.com/assent-tx/assent/internal/test/support/testkit"
	"github.com/assent-tx/assent/internal/testbed/serveproc"
)

// While any node runs a release without actions, every node must reject requests that use them
// rather than misinterpret them. After the upgrade they work, even with an old agent.
func TestActionsAreAcceptedOnlyAfterUpgrade(t *testing.T) {
	t.Parallel()
	eachRelease(t, func(r *release) bool { return !r.hasActions() }, actionsAfterUpgrade)
}

func actionsAfterUpgrade(t *testing.T, r *release) {
	old, current := must(t, r.assent), build(t)
	ctx, cancel := context.WithTimeout(t.Context(), 3*time.Minute)
	defer cancel()
	a := newAgency(ctx, t)
	c, err := serveproc.NewPlainCluster(old, a.dir, 3, "--shards", "3")
	testkit.NoError(a.t, err)
	t.Cleanup(c.Close)
	testkit.NoError(a.t, c.Start(ctx))
	a.openDatabases(ctx, c.Nodes[0], old)
	for upgraded, next := range c.Nodes {
		for i, n := range c.Nodes {
			refusedAs := "UNKNOWN_FIELD"
			if i < upgraded {
				refusedAs = "UPGRADE_PENDING"
			}
			for range 4 { // with other ids, for other shards and their leaders
				refusesActions(ctx, a, n, refusedAs)
			}
		}
		if code := next.Terminate(); code != 0 {
			t.Fatalf("%s ended with exit code %d\n%s", next.Name, code, next.Report(ctx))
		}
		next.Use(current)
		testkit.NoError(a.t, next.Start(ctx, "ASSENT_CREDENTIAL="+a.credential()))
		testkit.NoError(a.t, c.Ready(ctx))
	}
	a.register(ctx, c.Nodes[0].URL)
	for _, n := range c.Nodes {
		a.connect(n.URL)
		for _, s := range []story{{commits: true}, {commits: false}} {
			for slow := true; slow; {
				p := s.play(ctx, a)
				testkit.NoError(a.t, p.err)
				slow = p.slow
				a.audit(ctx, p.id, s.commits && !slow)
			}
		}
	}
	testkit.NoError(a.t, c.Settled(ctx))
	a.nothingInDoubt(ctx)
}

// refusesActions sends requests that would succeed if a node dropped the fields that it does not know.
func refusesActions(ctx context.Context, a *agency, n *serveproc.Process, refusedAs string) {
	t := a.t
	// ask retries requests that fail during an election.
	ask := func(method, path, body string) (status int, reason, answer string) {
		testkit.EventuallyContext(ctx, t, func() error {
			status, answer = testkit.Send(ctx, t, method, n.URL+path, body)
			var refusal struct{ Details []struct{ Reason string } }
			if reason = ""; json.Unmarshal([]byte(answer), &refusal) == nil && len(refusal.Details) > 0 {
				reason = refusal.Details[0].Reason
			}
			if status >= 500 && reason != "UPGRADE_PENDING" {
				return fmt.Errorf("%s: %s %s %s: %s", n.Name, method, path, body, answer)
			}
			return nil
		})
		return status, reason, answer
	}
	answers := func(want int, method, path, body string) {
		if status, _, answer := ask(method, path, body); status != want {
			t.Fatalf("%s: %s %s: status %d, want %d: %s", n.Name, method, path, status, want, answer)
		}
	}
	id, open := assent.NewID(), assent.NewID()
	answers(http.StatusOK, http.MethodPost, "/v1/transactions:begin", fmt.Sprintf(`{"id":%q,"timeout":"1m","idle_timeout":"1m"}`, open))
	posting := fmt.Sprintf(`"service":"bank-a","payload":{"transfer":%q,"account":1,"amount":1}`, id)
	actions := fmt.Sprintf(`"actions":{"mail":{"do":"%s/mail"}}`, a.provider.URL)
	prepared := fmt.Sprintf(`"http":{"prepare":"%[1]s/prepare","commit":"%[1]s/commit","rollback":"%[1]s/rollback"}`, a.provider.URL)
	for _, r := range []struct{ method, path, body string }{
		{http.MethodPut, "/v1/services/provider", "{" + actions + "}"},
		{http.MethodPut, "/v1/services/provider", "{" + prepared + "," + actions + "}"},
		{http.MethodPost, "/v1/transactions", fmt.Sprintf(`{"id":%q,"operations":[{%s,"action":"book"}]}`, id, posting)},
		{http.MethodPost, "/v1/transactions:begin", fmt.Sprintf(`{"id":%q,"check":{%s,"action":"book"}}`, id, posting)},
		{http.MethodPost, "/v1/transactions/" + open + "/operations", fmt.Sprintf(`{"step":1,"operations":[{%s,"action":"book","when":"now"}]}`, posting)},
	} {
		if status, reason, answer := ask(r.method, r.path, r.body); reason != refusedAs {
			t.Errorf("%s: %s %s %s: want %s: status %d, %s", n.Name, r.method, r.path, r.body, refusedAs, status, answer)
		}
	}
	answers(http.StatusOK, http.MethodPost, "/v1/transactions/"+open+"/commit", `{"wait":"completed"}`)
	answers(http.StatusNotFound, http.MethodGet, "/v1/transactions/"+id, "")
	answers(http.StatusNotFound, http.MethodGet, "/v1/services/provider", "")
	a.expect(a.tables, id, 0, "though it was refused")
}
