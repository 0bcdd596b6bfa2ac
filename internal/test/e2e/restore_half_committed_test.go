//go:build integration

package e2e

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os/exec"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/assent-tx/assent/internal/node/driver"
	"github.com/assent-tx/assent/internal/test/support/testkit"
)

// TestRestoreKeepsPreparedBranchMissingFromBackup covers "Undecided transactions" in docs/reference/recovery.md. The backup
// has only the debit. The old cluster has committed that, and has left the credit prepared.
func TestRestoreKeepsPreparedBranchMissingFromBackup(t *testing.T) {
	t.Parallel()
	binary, dir := build(t), t.TempDir()
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer cancel()
	first, id := serve(ctx, t, binary, filepath.Join(dir, "first")), driver.NewID().String()
	var cluster struct{ Cluster string }
	if raw, err := first.Get(ctx, "/v1/cluster"); err != nil || json.Unmarshal(raw, &cluster) != nil {
		t.Fatalf("GET /v1/cluster: %s, %v", raw, err)
	}

	var creditPrepared atomic.Bool
	banks := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Content-Type", "application/json")
		switch {
		case r.URL.Path == "/debit/rollback":
			fmt.Fprint(w, `{"outcome":"committed"}`)
		case r.URL.Path == "/credit/in-doubt" && creditPrepared.Load():
			fmt.Fprintf(w, `{"branches":[{"cluster":%q,"transaction":%q,"branch":2}]}`, cluster.Cluster, id)
		case strings.HasSuffix(r.URL.Path, "/in-doubt"):
			fmt.Fprint(w, `{"branches":[]}`)
		default:
			t.Errorf("unexpected call of %s", r.URL.Path)
		}
	}))
	t.Cleanup(banks.Close)
	for _, name := range []string{"debit", "credit"} {
		urls := strings.ReplaceAll(`{"http":{"prepare":"@/prepare","commit":"@/commit","rollback":"@/rollback","in_doubt":"@/in-doubt"}}`, "@", banks.URL+"/"+name)
		if status, response := testkit.Send(ctx, t, http.MethodPut, first.URL+"/v1/services/"+name, urls); status >= http.StatusMultipleChoices {
			t.Fatalf("register %s: status %d, %s", name, status, response)
		}
	}
	post(ctx, t, first, "/v1/transactions:begin", fmt.Sprintf(`{"id":%q,"timeout":"10m","idle_timeout":"10m"}`, id))
	post(ctx, t, first, "/v1/transactions/"+id+"/operations", `{"step":1,"operations":[{"service":"debit","payload":{"amount":-30}}]}`)
	file, data := filepath.Join(dir, "cluster.backup"), filepath.Join(dir, "second")
	command(ctx, t, binary, "", "backup", "--url", first.URL, "--out", file)
	first.Kill()
	creditPrepared.Store(true)

	command(ctx, t, binary, "may become hazards: 1", "restore", "--from", file, "--data", data, "--node", "node-1")
	second := serve(ctx, t, binary, data)
	endPause(ctx, t, "--url", second.URL)
	shows := func(args string, want ...string) {
		t.Helper()
		testkit.EventuallyContext(ctx, t, func() error {
			out, _ := exec.CommandContext(ctx, binary, append(strings.Fields(args), "--url", second.URL)...).CombinedOutput() // findings change the exit code
			for _, text := range want {
				if !strings.Contains(strings.Join(strings.Fields(string(out)), " "), text) {
					return fmt.Errorf("assent %s does not show %q:\n%s", args, text, out)
				}
			}
			return nil
		})
	}
	shows("status", "Branch "+id+"/2 belongs to a restored transaction", "may have ended a restored transaction differently")
	shows("txn get "+id, "STATE aborting", "HAZARD", `{"amount":-30}`, "assent txn resolve "+id)
	shows("txn commit "+id, "RESTORED")
	shows("txn list --state aborting", id)
	shows("txn list --state aborted", "no matching transactions")

	shows("txn resolve --restored --note checked", "resolved: 1")
	shows("txn list --state aborted", id)
	shows("status", "Branch "+id+"/2 belongs to a restored transaction")
}
