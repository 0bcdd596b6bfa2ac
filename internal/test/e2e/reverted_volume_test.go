//go:build integration

package e2e

import (
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/assent-tx/assent/internal/node/driver"
	"github.com/assent-tx/assent/internal/test/support/pgtest"
	"github.com/assent-tx/assent/internal/test/support/porttest"
	"github.com/assent-tx/assent/internal/test/support/testkit"
	"github.com/assent-tx/assent/internal/testbed/serveproc"
)

// A transfer has committed at east, and is still prepared at west. The only node then goes back to a snapshot of its volume.
// The branch at west must stay prepared, and be reported, until an operator commits it.
func TestRevertedNodeDoesNotHalveATransfer(t *testing.T) {
	t.Parallel()
	for name, run := range map[string]func(*twoBanks){
		"the client repeats its id": func(b *twoBanks) {
			b.takeSnapshot()
			b.commitOnlyAtEast("", b.submission())
			b.revert()
			b.west.start(b.t, b.binary)
			b.awaitUnrecorded()
			if response := post(b.ctx, b.t, b.node, "/v1/transactions", b.submission()); !strings.Contains(response, `"state":"aborted"`) {
				b.t.Errorf("the id ran again: %s", response)
			}
			b.commitOrphan("compare: Its outcome is not known")
		},
		"the client rolls back": func(b *twoBanks) {
			b.takeSnapshot()
			b.commitOnlyAtEast("", b.submission())
			b.revert()
			post(b.ctx, b.t, b.node, "/v1/transactions/"+b.id+"/rollback", "{}")
			b.west.start(b.t, b.binary)
			b.awaitUnrecorded()
			b.commitOrphan("compare: Its outcome is not known")
		},
		"the snapshot has the first branch": func(b *twoBanks) {
			path := "/v1/transactions/" + b.id
			post(b.ctx, b.t, b.node, "/v1/transactions:begin", fmt.Sprintf(`{"id":%q,"timeout":"2m","idle_timeout":"2m"}`, b.id))
			post(b.ctx, b.t, b.node, path+"/operations", `{"step":1,"operations":[`+addTo("east", -30)+`]}`)
			b.takeSnapshot()
			post(b.ctx, b.t, b.node, path+"/operations", `{"step":2,"operations":[`+addTo("west", 30)+`]}`)
			b.commitOnlyAtEast("/"+b.id+"/commit", `{"wait":"none"}`)
			b.revert()
			b.west.start(b.t, b.binary)
			b.awaitUnrecorded()                              // although the transaction is still open
			post(b.ctx, b.t, b.node, path+"/rollback", "{}") // as its timeout would
			b.commitOrphan("commit: It has committed. Commit it at west too.")
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			run(startTwoBanks(t))
		})
	}
}

// TestVolumeSnapshotsGuide runs the commands of "Volume snapshots" in docs/guides/backup.md.
func TestVolumeSnapshotsGuide(t *testing.T) {
	t.Parallel()
	b := startTwoBanks(t)
	b.takeSnapshot()
	b.commitOnlyAtEast("", b.submission())
	paths := strings.NewReplacer("/mnt/snapshot", b.snapshot(), "/var/lib/assent", b.node.Data)
	follow := func(holds string) {
		t.Helper()
		shell := exec.CommandContext(b.ctx, "sh", "-euc", `assent() { "$0" "$@"; }`+"\n"+paths.Replace(blocks(t, "docs/guides/backup.md", "sh", holds)[0]), b.binary)
		shell.Dir = b.dir
		if out, err := shell.CombinedOutput(); err != nil {
			t.Fatalf("%v\n%s", err, out)
		}
	}
	follow("--data /mnt/snapshot")

	follow("--data staging")
	staging := serve(b.ctx, t, b.binary, filepath.Join(b.dir, "staging"), "--node", "staging")
	must200(b.ctx, t, http.MethodGet, staging.URL+"/v1/services/east", "")
	if _, response := testkit.Send(b.ctx, t, http.MethodPost, staging.URL+"/v1/transactions", b.submission()); !strings.Contains(response, "CLUSTER_HELD") {
		t.Errorf("the staging copy is not paused: %s", response)
	}
	staging.Kill()

	testkit.NoError(t, os.RemoveAll(b.node.Data))
	follow("snapshot.backup --data /var/lib/assent")
	testkit.NoError(t, b.node.Start(b.ctx))
	b.west.start(t, b.binary)
	b.run("cluster release --url "+b.node.URL, 0)
	b.commitOrphan("compare: Its outcome is not known")
}

// twoBanks is a standalone node and the databases east and west. Each has a balance of 100, and an agent that sweeps continuously.
type twoBanks struct {
	operator
	dir, id    string
	server     *pgtest.Cluster
	node       *serveproc.Process
	east, west *child
}

func startTwoBanks(t *testing.T) *twoBanks {
	b := &twoBanks{operator: newOperator(t), dir: t.TempDir(), server: pgtest.Start(t)}
	b.node = serve(b.ctx, t, b.binary, filepath.Join(b.dir, "data"), "--node", "n1")
	startAgent := func(name string) *child {
		testkit.NoError(t, b.server.SQL(b.ctx, "postgres", "CREATE DATABASE "+name))
		testkit.NoError(t, b.server.SQL(b.ctx, name, "CREATE TABLE account AS SELECT 100 AS balance"))
		agent := &child{
			log: filepath.Join(b.dir, name+".log"), env: []string{"ASSENT_AGENT_DSN=" + b.server.DSN(name)},
			args: []string{
				"agent", "postgres", "--service", name, "--listen", porttest.Address(t), "--coordinator", b.node.URL,
				"--allow-sql", "--isolation=serializable", "--sweep-interval", "200ms", "--orphan-after", "1ms",
			},
		}
		agent.start(t, b.binary)
		t.Cleanup(agent.kill)
		return agent
	}
	b.east, b.west = startAgent("east"), startAgent("west")
	registered(b.ctx, t, b.node, []string{"east", "west"})
	b.id = driver.NewID().String()
	return b
}

func addTo(service string, amount int) string {
	return fmt.Sprintf(`{"service":%q,"payload":{"statements":[{"sql":"UPDATE account SET balance = balance + $1","args":[%d]}]}}`, service, amount)
}

func (b *twoBanks) submission() string {
	return fmt.Sprintf(`{"id":%q,"timeout":"2m","wait":"none","operations":[%s,%s]}`, b.id, addTo("east", -30), addTo("west", 30))
}

func (b *twoBanks) snapshot() string { return filepath.Join(b.dir, "snapshot") }

// takeSnapshot copies the running node's directory as it is at one instant.
func (b *twoBanks) takeSnapshot() {
	b.node.Pause()
	defer b.node.Resume()
	command(b.ctx, b.t, "cp", "", "-Rp", b.node.Data, b.snapshot())
}

// commitOnlyAtEast sends the request that commits the transfer. It leaves the branch at west prepared, and both west's
// agent and the node dead.
func (b *twoBanks) commitOnlyAtEast(path, body string) {
	b.east.signal(syscall.SIGSTOP)
	post(b.ctx, b.t, b.node, "/v1/transactions"+path, body)
	testkit.AwaitContext(b.ctx, b.t, "the vote of west", func() bool {
		return strings.Contains(testkit.Get(b.t, b.node.URL+"/v1/transactions/"+b.id), `"vote":"yes"`)
	})
	b.west.kill()
	b.east.signal(syscall.SIGCONT)
	testkit.AwaitContext(b.ctx, b.t, "the commit at east", func() bool { return b.balances() == "70 100" })
	b.node.Kill()
	expectRecorded(b.t, b.node, preparedInPostgres(b.ctx, b.t, b.server))
}

func (b *twoBanks) revert() {
	testkit.NoError(b.t, os.RemoveAll(b.node.Data))
	testkit.NoError(b.t, os.Rename(b.snapshot(), b.node.Data))
	if missing := unrecorded(b.t, b.node, preparedInPostgres(b.ctx, b.t, b.server)); len(missing) != 1 {
		b.t.Fatalf("the snapshot lacks the prepared branches %v, want that of west", missing)
	}
	testkit.NoError(b.t, b.node.Start(b.ctx))
}

func (b *twoBanks) awaitUnrecorded() {
	b.t.Helper()
	b.await("status --url "+b.node.URL, 2, "Branch "+b.id+"/2 is missing from the log")
}

// commitOrphan waits until both sweeps have left the branch at west alone, and then commits it as the recovery list allows.
func (b *twoBanks) commitOrphan(advice string) {
	b.t.Helper()
	commit := "recovery commit " + b.id + " --reason TEXT"
	b.await("recovery list --url "+b.node.URL, 1, advice, commit)
	testkit.AwaitContext(b.ctx, b.t, "the agent's report", func() bool {
		return testkit.Metric(b.t, testkit.Get(b.t, "http://"+b.west.listens()+"/metrics"), "assent_agent_hazards_total", `service="west"`) > 0
	})
	testkit.AwaitContext(b.ctx, b.t, "the alert's metric", func() bool {
		return strings.Contains(testkit.Get(b.t, b.node.URL+"/metrics"), `assent_finding{kind="orphan",node="",service="west",severity="critical"} 1`)
	})
	b.run(commit+" --url "+b.node.URL, 0)
	if got := b.balances(); got != "70 130" {
		b.t.Errorf("the balances are %s, want 70 130", got)
	}
	b.await("status --url "+b.node.URL, 0)
}

func (b *twoBanks) balances() string {
	var both []string
	for _, name := range []string{"east", "west"} {
		balance, err := b.server.Query(b.ctx, name, "SELECT balance FROM account")
		testkit.NoError(b.t, err)
		both = append(both, strings.TrimSpace(balance))
	}
	return strings.Join(both, " ")
}
