//go:build deep

package e2e

import (
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/assent-tx/assent"
	"github.com/assent-tx/assent/internal/test/support/testkit"
	"github.com/assent-tx/assent/internal/testbed/serveproc"
)

// powered is a cluster whose nodes all lose power at once. Each node has its own volume. The services keep running, so the
// audit of growth finds any order that the cluster has acknowledged and then lost, and any key that it has forgotten.
type powered struct {
	*growth
	volumes []*volume
}

// newPowered prepares nodes that archive transactions after a second, and take a snapshot after every MiB of log.
func newPowered(t *testing.T, nodes int) *powered {
	p := &powered{growth: newGrowthOf(t, nodes, "--retention", "1s", "--snapshot-bytes", "1MiB")}
	for _, n := range p.Nodes {
		p.volumes = append(p.volumes, newVolume(t, n.Data))
	}
	t.Cleanup(p.Close) // before the volumes are unmounted
	return p
}

// cut ends all nodes, and drops what they have not synced.
func (p *powered) cut() {
	p.Close()
	for _, v := range p.volumes {
		v.cut()
	}
}

func (p *powered) restart() {
	p.t.Helper()
	p.launchStopped()
	testkit.NoError(p.t, p.Ready(p.ctx))
}

// padLogUntil fills the log with large messages, which brings on a snapshot.
func (p *powered) padLogUntil(what string, done func() bool) {
	p.t.Helper()
	padding := assent.Operation{Service: "mail", Action: "send", Payload: map[string]string{"padding": strings.Repeat("x", 50<<10)}}
	testkit.Poller{Timeout: patience}.Await(p.t, what, func() bool {
		ctx, cancel := context.WithTimeout(p.ctx, time.Second)
		defer cancel()
		_, _ = p.client.Submit(ctx, assent.Submission{Operations: []assent.Operation{padding}}) // a node may die meanwhile
		return done()
	})
}

func (p *powered) files(n *serveproc.Process, pattern string) []string {
	return testkit.Value(filepath.Glob(filepath.Join(n.Data, pattern)))(p.t)
}

func withOneAndThreeNodes(t *testing.T, scenario func(p *powered)) {
	for _, nodes := range []int{1, 3} {
		t.Run(fmt.Sprint("nodes=", nodes), func(t *testing.T) { scenario(newPowered(t, nodes)) })
	}
}

func TestPowerCutUnderLoad(t *testing.T) {
	withOneAndThreeNodes(t, func(p *powered) {
		p.open().underOpenWork(func() {
			for range 3 {
				p.goesOn(p.ctx)
				p.cut()
				p.restart()
			}
		})
	})
}

func TestPowerCutDuringASnapshot(t *testing.T) {
	for _, point := range []string{"snapshot:written", "snapshot:renamed", "snapshot:stored"} {
		t.Run(point, func(t *testing.T) {
			p := newPowered(t, 1)
			p.arm(point+"@2", p.Nodes...) // so that there is an older snapshot to fall back on
			p.open().underOpenWork(func() {
				p.padLogUntil("the failpoint", p.Nodes[0].Died)
				p.cut()
				p.restart()
			})
		})
	}
}

func TestPowerCutDuringAGrowth(t *testing.T) {
	for i, point := range restartPoints {
		nodes := []int{1, 3}[i%2]
		t.Run(fmt.Sprint(point, "/nodes=", nodes), func(t *testing.T) {
			p := newPowered(t, nodes)
			p.arm(point, p.Nodes...)
			p.open().underOpenWork(func() {
				p.growDespite(func() {
					p.awaitDeath()
					p.cut()
				})
			})
		})
	}
}

// The first cut tears the history's unsynced tail, so the next start salvages that file. The second cut follows at once.
// The log no longer has the older orders, so their keys survive only if the salvage is durable.
func TestPowerCutTwiceInARow(t *testing.T) {
	withOneAndThreeNodes(t, func(p *powered) {
		p.open().archiveOrders()
		p.padLogUntil("a snapshot at every node", func() bool {
			return !slices.ContainsFunc(p.Nodes, func(n *serveproc.Process) bool { return len(p.files(n, "snapshots/0/*.snap")) == 0 })
		})
		p.archiveOrders()
		testkit.NoError(p.t, p.Converged(p.ctx))
		p.cutAndTearHistory()
		p.restart()
		if !strings.Contains(p.logs(), "a file of the history is damaged") {
			p.t.Fatal("no node has salvaged its history")
		}
		p.cut()
		p.restart()
		p.audit()
	})
}

// cutAndTearHistory cuts the power as if the disks had stored the history's unsynced bytes, except for the first ones.
func (p *powered) cutAndTearHistory() {
	p.Close()
	written := map[string][]byte{}
	for _, n := range p.Nodes {
		for _, name := range p.files(n, "history/*/0/*.rec") {
			written[name] = testkit.Value(os.ReadFile(name))(p.t)
		}
	}
	p.cut()
	for name, content := range written {
		synced, _ := os.ReadFile(name) // a file that was never synced may be gone
		if len(synced) == 0 || len(synced) >= len(content) {
			continue
		}
		clear(content[len(synced):min(len(synced)+16, len(content))])
		testkit.NoError(p.t, os.WriteFile(name, content, 0o600))
		p.volumes[0].run("sync", name)
	}
}

// The control: the same cut must lose acknowledged orders if the log does not sync.
func TestPowerCutLosesCommitsWithoutSyncs(t *testing.T) {
	p := newPowered(t, 1)
	n := p.Nodes[0]
	p.open().archiveOrders()
	n.Terminate()
	n.Use(buildWithBugs(t, "internal/node/replog/store.go"))
	testkit.NoError(t, n.Start(p.ctx, "ASSENT_MUTANT=log-skip-fsync"))
	acknowledged := testkit.Value(p.place(p.newOrder()))(t)
	p.cut()
	n.Use(p.binary)
	// The node notices the loss by itself if the log now ends below a position that it has recorded in another file.
	if err := n.Start(p.ctx); err != nil {
		if !strings.Contains(err.Error(), "but was once durable") {
			t.Fatal(err)
		}
		return
	}
	got, err := p.client.Get(p.ctx, acknowledged.ID)
	if text := fmt.Sprint(err); !strings.Contains(text, assent.ReasonNotFound) && !strings.Contains(text, assent.ReasonIDExpired) {
		t.Errorf("a commit that was never synced: %+v, %v; want it to be lost", got, err)
	}
}

// buildWithBugs builds the binary with the planted bugs of one file. ASSENT_MUTANT switches one of them on.
func buildWithBugs(t *testing.T, file string) string {
	dir := t.TempDir()
	binary, overlayFile := filepath.Join(dir, "assent"), filepath.Join(dir, "overlay.json")
	runGo := func(args ...string) {
		if out, err := exec.Command("go", append([]string{"-C", "../../.."}, args...)...).CombinedOutput(); err != nil {
			t.Fatalf("go %s: %v\n%s", args[0], err, out)
		}
	}
	runGo("run", "./scripts/plant", dir)
	var overlay struct{ Replace map[string]string }
	testkit.NoError(t, json.Unmarshal(testkit.Value(os.ReadFile(overlayFile))(t), &overlay))
	maps.DeleteFunc(overlay.Replace, func(name, _ string) bool { return !strings.HasSuffix(name, file) }) // compiles much less
	testkit.NoError(t, os.WriteFile(overlayFile, testkit.Value(json.Marshal(overlay))(t), 0o600))
	runGo("build", "-overlay", overlayFile, "-o", binary, "./cmd/assent")
	return binary
}

// What a command has reported as done must survive: a revoked token must not return, nor a renewed certificate's predecessor.
func TestPowerCutKeepsTokensAndCertificates(t *testing.T) {
	binary, v := build(t), newVolume(t, filepath.Join(t.TempDir(), "volume"))
	dir := filepath.Join(v.dir, "etc", "secure")
	identities := filepath.Join(dir, "n1", "identities.yaml")
	read := func() map[string]string {
		files := map[string]string{}
		for _, pattern := range []string{"*.*", "*/*.*"} {
			for _, name := range testkit.Value(filepath.Glob(filepath.Join(dir, pattern)))(t) {
				files[name] = string(testkit.Value(os.ReadFile(name))(t))
			}
		}
		return files
	}
	var previous map[string]string
	for _, args := range [][]string{
		{"secure", "init", dir, "--nodes", "n1=127.0.0.1"},
		{"secure", "cert", dir, "--node", "n1"},
		{"secure", "cert", dir, "--client", "shop"},
		{"token", "new", "shop", "--role", "read", "--identities", identities},
		{"token", "revoke", "shop", "--identities", identities},
	} {
		command(t.Context(), t, binary, "", args...)
		done := read()
		if maps.Equal(done, previous) {
			t.Fatalf("%q has changed no file", args)
		}
		if v.cut(); !maps.Equal(read(), done) {
			t.Fatalf("a power cut has undone %q", args)
		}
		previous = done
	}
}
