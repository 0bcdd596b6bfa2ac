//go:build deep

package e2e

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/assent-tx/assent/internal/core/txn"
	"github.com/assent-tx/assent/internal/test/support/porttest"
	"github.com/assent-tx/assent/internal/test/support/testkit"
	"github.com/assent-tx/assent/internal/testbed/serveproc"
)

// newFields are the fields of a registration that need txn.LevelDoubt or above, each with a
// registration that has it at %s. Nothing is ever called at these URLs.
var newFields = map[string]string{
	`"done":[202]`:    actionWithField,
	`"undone":[404]`:  actionWithField,
	`"retry":[422]`:   actionWithField,
	`"any_body":true`: actionWithField,
	`"validate":"http://127.0.0.1:1/validate"`: actionWithField,
	`"in_doubt":"http://127.0.0.1:1/in-doubt"`: `{"capabilities":["tombstone","list_in_doubt"],"http":{"prepare":"http://127.0.0.1:1/prepare",` +
		`"commit":"http://127.0.0.1:1/commit","rollback":"http://127.0.0.1:1/rollback",%s}}`,
}

const actionWithField = `{"actions":{"pay":{"do":"http://127.0.0.1:1/pay","undo":"http://127.0.0.1:1/refund",%s}}}`

// Until the last node is upgraded, a registration with a newer field is
// rejected and never stored without it, whichever version receives the request and whichever
// leads. The current SDK and agent register all the same.
func TestVersionsNeverDropNewRegistrationFields(t *testing.T) {
	t.Parallel()
	eachRelease(t, func(r *release) bool { return r.level < txn.LevelDoubt }, registerWhileMixed)
}

func registerWhileMixed(t *testing.T, r *release) {
	versions := [2]string{must(t, r.assent), build(t)}
	ctx, cancel := context.WithTimeout(t.Context(), 4*time.Minute)
	defer cancel()
	c := newMixedCluster(ctx, t, versions, "--shards", "1")
	dir, database := t.TempDir(), pgBank(ctx, t)
	// register starts an SDK service and an agent at new addresses, and returns their registrations.
	register := func(n *serveproc.Process) (list []string) {
		book := &child{log: filepath.Join(dir, "book.log"), args: []string{"ledger", "--name", "book", "--dir", dir, "--listen", porttest.Address(t), "--coordinator", n.URL}}
		for name, service := range map[string]*child{"book": book, "pg": pgAgent(t, "pg", filepath.Join(dir, "pg.log"), database, n.URL)} {
			service.start(t, versions[1])
			t.Cleanup(service.kill)
			testkit.EventuallyContext(ctx, t, func() error {
				stored, err := n.Get(ctx, "/v1/services/"+name)
				if err != nil || !strings.Contains(string(stored), service.listens()) {
					log, _ := os.ReadFile(service.log) // only for the report
					return fmt.Errorf("%s does not register at %s with versions %v: %s, %w\n%s", name, n.Name, c.runs, stored, err, log)
				}
				list = append(list, string(stored))
				return nil
			})
			service.kill()
		}
		return list
	}
	probe := func() {
		var probed [2]bool
		for i, n := range c.Nodes {
			rejectsNewFields(ctx, t, n, [2]string{"UNKNOWN_FIELD", "UPGRADE_PENDING"}[c.runs[i]])
			if probed[c.runs[i]] {
				continue
			}
			probed[c.runs[i]] = true
			for _, stored := range register(n) {
				if r.level >= txn.LevelIdentity && !strings.Contains(stored, `"identity"`) {
					t.Errorf("with versions %v, %s has stored a registration without its identity: %s", c.runs, n.Name, stored)
				}
			}
		}
	}
	probe()

	// Restart the leader until each version has led a mixed cluster throughout a probe.
	c.restart(ctx, (c.leader(ctx)+1)%3, 1)
	for led := [2]bool{}; ; {
		leader := c.leader(ctx)
		if version := c.runs[leader]; !led[version] {
			probe()
			led[version] = c.leader(ctx) == leader
		}
		if led[0] && led[1] {
			break
		}
		next := c.runs
		if next[leader] = 1 - next[leader]; next == [3]int{0, 0, 0} || next == [3]int{1, 1, 1} {
			next = c.runs
		}
		c.restart(ctx, leader, next[leader])
	}

	for n := range c.Nodes {
		if c.runs[n] == 0 {
			c.restart(ctx, n, 1)
		}
	}
	services := 0
	for field, registration := range newFields {
		services++
		url := fmt.Sprint(c.Nodes[0].URL, "/v1/services/new-", services)
		testkit.EventuallyContext(ctx, t, func() error {
			if status, response := testkit.Send(ctx, t, http.MethodPut, url, fmt.Sprintf(registration, field)); status != http.StatusOK {
				return fmt.Errorf("%s after the upgrade: status %d, %s", field, status, response)
			}
			return nil
		})
		if _, stored := definiteResponse(ctx, t, http.MethodGet, url, ""); !strings.Contains(stored, field) {
			t.Errorf("%s is not stored after the upgrade: %s", field, stored)
		}
	}
	register(c.Nodes[0])
	for _, name := range []string{"book", "pg"} {
		// The service shows the endpoints of the nameless instance from before the upgrade until that is removed.
		url := c.Nodes[0].URL + "/v1/services/" + name
		definiteResponse(ctx, t, http.MethodDelete, url+"/instances/-", "")
		if _, stored := definiteResponse(ctx, t, http.MethodGet, url, ""); !strings.Contains(stored, `"in_doubt":"http`) {
			t.Errorf("no http.in_doubt is registered after the upgrade: %s", stored)
		}
	}
}

func rejectsNewFields(ctx context.Context, t *testing.T, n *serveproc.Process, want string) {
	t.Helper()
	url := n.URL + "/v1/services/provider"
	for field, registration := range newFields {
		status, response := definiteResponse(ctx, t, http.MethodPut, url, fmt.Sprintf(registration, field))
		var rejection struct{ Details []struct{ Reason string } }
		if json.Unmarshal([]byte(response), &rejection) != nil || len(rejection.Details) == 0 || rejection.Details[0].Reason != want {
			t.Errorf("%s: a registration with %s: status %d, %s; want %s", n.Name, field, status, response, want)
		}
		if status, stored := definiteResponse(ctx, t, http.MethodGet, url, ""); status != http.StatusNotFound {
			t.Fatalf("%s: the registration with %s was stored: status %d, %s", n.Name, field, status, stored)
		}
	}
}
