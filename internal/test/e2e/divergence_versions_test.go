//go:build deep

package e2e

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/assent-tx/assent/internal/core/shard"
	"github.com/assent-tx/assent/internal/node/driver"
	"github.com/assent-tx/assent/internal/test/support/porttest"
	"github.com/assent-tx/assent/internal/test/support/testkit"
	"github.com/assent-tx/assent/internal/testbed/serveproc"
)

// These tests upgrade from a release to a version that misreads snapshots, and then follow the manual.

var divergenceFlags = []string{"--snapshot-bytes", "1MiB", "--log-level", "debug"}

// sendMail commits count messages of the given size in one shard.
func sendMail(o operator, n *serveproc.Process, at, shards uint32, count uint64, size int) {
	for range count {
		post(o.ctx, o.t, n, "/v1/transactions", fmt.Sprintf(`{"id":%q,"operations":[{"service":"mail","action":"send","payload":%q}]}`,
			driver.NewID().WithHome(at, shards), strings.Repeat("x", size)))
	}
}

// snapshotAll logs enough for a snapshot of one shard, and waits until every node has one.
func snapshotAll(o operator, nodes []*serveproc.Process, at, shards uint32) {
	sendMail(o, nodes[0], at, shards, 2, 530_000)
	for _, n := range nodes {
		testkit.EventuallyContext(o.ctx, o.t, func() error { return hasSnapshot(n, at) })
	}
}

func TestOnlyNodeIsRolledBackAfterAVerdict(t *testing.T) {
	old, peer := must(t, releases[len(releases)-1].assent), porttest.Address(t)
	for name, flags := range map[string][]string{"standalone": nil, "with a peer port": {"--node", "n1", "--peer", peer, "--cluster", "n1=" + peer}} {
		t.Run(name, func(t *testing.T) {
			o := newOperator(t)
			n := serve(o.ctx, t, old, filepath.Join(t.TempDir(), "data"), slices.Concat(flags, divergenceFlags, []string{"--shards", "2"})...)
			url := " --url " + n.URL
			o.await("service put mail --action send="+mailbox(t)+url, 0)
			o.run("txn submit --op mail/send=1 --label note=as-written --id "+driver.NewID().WithHome(1, 2).String()+url, 0)
			for at := range uint32(2) {
				snapshotAll(o, []*serveproc.Process{n}, at, 2)
				sendMail(o, n, at, 2, shard.DefaultConfig().HashCheckEntries, 1)
			}
			n.Terminate()
			testkit.NoError(t, os.Truncate(n.LogFile(), 0))
			testkit.NoError(t, n.Start(o.ctx)) // a new leader does not wait a minute for the first comparison
			testkit.EventuallyContext(o.ctx, t, func() error { return comparedBothShards(n) })

			n.Terminate()
			n.Use(o.binary)
			testkit.NoError(t, n.Launch(misreads(1)))
			o.await("status"+url, 2, "No replica may lead shard 1")
			o.await("service put later --action send="+mailbox(t)+url, 0) // shard 0 leads

			n.Terminate()
			for _, name := range []string{"set-aside-1", "notes.json"} {
				testkit.NoError(t, os.Remove(filepath.Join(n.Data, name)))
			}
			n.Use(old)
			testkit.NoError(t, n.Start(o.ctx))
			o.run("service get later"+url, 0)
			o.run("txn list --label note=as-written -o json"+url, 0, "as-written")
			sendMail(o, n, 1, 2, 1, 1)
		})
	}
}

// A leader of 0.9.0 takes no snapshot after a verdict, so a replacement would load the snapshot that caused the verdict.
func TestDivergedNodeIsReplacedUnderAnOldLeader(t *testing.T) {
	eachRelease(t, func(r *release) bool { return r.commit == "9cb9fdc0" }, replaceUnderOldLeader)
}

func replaceUnderOldLeader(t *testing.T, r *release) {
	old, current := must(t, r.assent), build(t)
	ctx, cancel := context.WithTimeout(t.Context(), 6*time.Minute)
	defer cancel()
	o, flags := operator{t, ctx, current}, slices.Concat(divergenceFlags, []string{"--election-timeout", "3s"})
	c := clusterOf(t, func(_, dir string, nodes int, flags ...string) (*serveproc.Cluster, error) {
		return serveproc.NewPlainCluster(old, dir, nodes, flags...)
	}, 1, flags...)
	testkit.NoError(t, c.Start(ctx))
	c.connect()
	first, url := c.Nodes[0], " --url "+c.Nodes[0].URL
	awaitGate := func(n *serveproc.Process, want string) {
		t.Helper()
		testkit.EventuallyContext(ctx, t, func() error {
			if body, err := n.Get(ctx, "/readyz/agents?strict"); !strings.Contains(fmt.Sprint(string(body), err), want) {
				return fmt.Errorf("the gate of %s does not say %q: %s: %w", n.Name, want, body, err)
			}
			return nil
		})
	}
	upgrade := func(n *serveproc.Process) {
		t.Helper()
		n.Terminate()
		n.Use(current)
		testkit.NoError(t, n.Start(ctx, misreads(0)))
	}
	replaceLast := func(name string) {
		t.Helper()
		c.Nodes[2].Terminate()
		o.await("cluster remove "+c.Nodes[2].Name+url, 0)
		joining := []string{"--node", name, "--peer", porttest.Address(t), "--join", c.members(ctx)[0].Peer}
		n, err := serveproc.New(current, filepath.Join(c.dir, name), slices.Concat(flags, joining)...)
		testkit.NoError(t, err)
		n.Name, c.Nodes[2] = name, n
		testkit.NoError(t, n.Start(ctx, misreads(0)))
	}
	const passes, diverged = `"ok"`, "replace the node, and do not roll it back"

	t.Log("the snapshots get a URL that the new version misreads, and a hash follows")
	o.await("service put mail --action send="+mailbox(t)+url, 0)
	o.run("service put misread --action send="+mailbox(t)+"/as-written"+url, 0)
	sendMail(o, first, 0, 1, 550, 1) // two entries each, so that the log exceeds the 1,024 entries that a truncation keeps
	snapshotAll(o, c.Nodes, 0, 1)
	comparisons := func() int { return strings.Count(c.Nodes[2].LogText(), "the state matches") }
	sendMail(o, first, 0, 1, shard.DefaultConfig().HashCheckEntries, 1)
	before := comparisons()
	sendMail(o, first, 0, 1, shard.DefaultConfig().HashCheckEntries, 1)
	testkit.EventuallyContext(ctx, t, func() error {
		if comparisons() == before {
			return fmt.Errorf("the replicas were compared only %d times", before)
		}
		return nil
	})
	o.run("service delete misread"+url, 0) // like the bug of 0.9.0, the cause is gone from later snapshots

	t.Log("the upgraded node diverges, and so does its replacement")
	upgrade(c.Nodes[2])
	awaitGate(c.Nodes[2], diverged)
	replaceLast("n4")
	awaitGate(c.Nodes[2], diverged)

	t.Log("after the snapshots are renewed, the replacement and the rest of the upgrade succeed")
	stale := map[*serveproc.Process]string{first: newestSnapshot(t, first), c.Nodes[1]: newestSnapshot(t, c.Nodes[1])}
	script := blocks(t, "docs/reference/compatibility.md", "sh", "padding")[0]
	step := exec.CommandContext(ctx, "sh", "-ec", `assent() { "$BINARY" "$@"; }`+"\n"+script)
	step.Env = append(os.Environ(), "BINARY="+current, "ASSENT_ENDPOINTS="+first.URL, "URL="+first.URL, "ROUNDS=2")
	if out, err := step.CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	for n, file := range stale {
		testkit.EventuallyContext(ctx, t, func() error {
			if newestSnapshot(t, n) == file {
				return fmt.Errorf("%s has no new snapshot", n.Name)
			}
			return nil
		})
	}
	replaceLast("n5")
	awaitGate(c.Nodes[2], passes)
	for _, n := range c.Nodes[:2] {
		upgrade(n)
		awaitGate(n, passes)
	}
	sendMail(o, first, 0, 1, 1, 1)
}

func newestSnapshot(t *testing.T, n *serveproc.Process) string {
	files, err := filepath.Glob(filepath.Join(n.Data, "snapshots", "0", "*.snap"))
	testkit.NoError(t, err)
	return slices.Max(files)
}
