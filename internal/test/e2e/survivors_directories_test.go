//go:build integration

package e2e

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/assent-tx/assent/internal/node/driver"
	"github.com/assent-tx/assent/internal/test/support/testkit"
)

// unreachableMail registers a service whose messages stay in the outbox.
const unreachableMail = "service put mail --action send=http://127.0.0.1:1/send"

// copyOf returns a copy of a stopped node's directory.
func copyOf(t *testing.T, dir string) string {
	t.Helper()
	to := filepath.Join(t.TempDir(), "copy")
	if err := os.CopyFS(to, os.DirFS(dir)); err != nil {
		t.Fatal(err)
	}
	return to
}

func salvageArgs(t *testing.T, dirs ...string) string {
	t.Helper()
	return "backup --out " + filepath.Join(t.TempDir(), "salvaged.backup") + " --data " + strings.Join(dirs, " --data ")
}

func TestSalvageReadsEntriesAfterASnapshot(t *testing.T) {
	t.Parallel()
	o, dir := newOperator(t), t.TempDir()
	node := serve(o.ctx, t, o.binary, filepath.Join(dir, "old"), "--snapshot-bytes", "1MiB")
	o.run(unreachableMail+" --url "+node.URL, 0)
	var ids []string
	send := func(bytes int) {
		id := driver.NewID().String()
		o.run(fmt.Sprintf("txn submit --wait decided --id %s --op mail/send=%q --url %s", id, strings.Repeat("x", bytes), node.URL), 0)
		ids = append(ids, id)
	}
	for range 20 {
		send(60_000)
	}
	var snapshots []string
	testkit.EventuallyContext(o.ctx, t, func() error {
		if snapshots, _ = filepath.Glob(filepath.Join(node.Data, "snapshots", "0", "*.snap")); len(snapshots) == 0 {
			return os.ErrNotExist
		}
		return nil
	})
	send(1)
	node.Kill()

	file, data := filepath.Join(dir, "salvaged.backup"), filepath.Join(dir, "new")
	o.run("backup --data "+node.Data+" --out "+file, 0)
	o.run("restore --from "+file+" --data "+data+" --node node-1", 0, "do not show whether the cluster required authentication")
	o.await("txn list --state outbox --url "+serve(o.ctx, t, o.binary, data).URL, 0, ids...)

	newest := snapshots[len(snapshots)-1]
	content, err := os.ReadFile(newest)
	if err != nil {
		t.Fatal(err)
	}
	content[len(content)/2] ^= 1
	if err := os.WriteFile(newest, content, 0o600); err != nil {
		t.Fatal(err)
	}
	o.run(salvageArgs(t, node.Data), 1, node.Data+": data directory damaged", "leave it out")
}

// The only authenticated request is the last entry, which one survivor of three cannot prove to be committed.
func TestSalvageInfersAuthenticationFromTheData(t *testing.T) {
	t.Parallel()
	o, c := newOperator(t), newCluster(t, 1)
	secrets, err := c.Protect(o.ctx, filepath.Join(c.dir, "secure"))
	if err != nil {
		t.Fatal(err)
	}
	tokenFile := filepath.Join(c.dir, "token")
	if err := os.WriteFile(tokenFile, []byte(secrets.Token), 0o600); err != nil {
		t.Fatal(err)
	}
	if err := c.Start(o.ctx); err != nil {
		t.Fatal(err)
	}
	survivor, err := c.AwaitLeader(o.ctx, 0, nil)
	if err != nil {
		t.Fatal(err)
	}
	o.await(unreachableMail+" --token-file "+tokenFile+" --ca "+secrets.CAFile()+" --url "+survivor.URL, 0)
	survivor.Kill()
	o.run(salvageArgs(t, survivor.Data), 0, "AUTHENTICATION required")
}

// The cluster runs twice from the same directories, as after someone has put back disk snapshots.
func TestSalvageRejectsContradictingLogs(t *testing.T) {
	t.Parallel()
	o, c := newOperator(t), newCluster(t, 1, "--replicas", "1")
	run := func(service string) {
		if err := c.Start(o.ctx); err != nil {
			t.Fatal(err)
		}
		o.await("service put "+service+" --action send=http://127.0.0.1:1/send --url "+c.Nodes[0].URL, 0)
		if err := c.Converged(o.ctx); err != nil {
			t.Fatal(err)
		}
		for _, p := range c.Nodes {
			p.Kill()
		}
	}
	run("common")
	// Only entries of one term can contradict each other. With one voter, both runs nearly always have the same.
	testkit.EventuallyContext(o.ctx, t, func() error {
		var earlier []string
		for _, p := range c.Nodes {
			earlier = append(earlier, copyOf(t, p.Data))
		}
		run("left")
		left := c.Nodes[0].Data
		o.run(salvageArgs(t, left, earlier[1]), 0, "SALVAGED FROM n1")
		for i, p := range c.Nodes {
			p.Data = earlier[i]
		}
		run("right")
		return o.try(salvageArgs(t, left, c.Nodes[1].Data), 1, "have diverged", "specify only the directory that ran last")
	})
}

// A node is down while shard 1 leaves it. It learns of that only from shard 0, whose last entries are in the tail.
func TestSalvageRejectsShardsThatWereMovedAway(t *testing.T) {
	t.Parallel()
	o, c := newOperator(t), newCluster(t, 2)
	if err := c.Start(o.ctx); err != nil {
		t.Fatal(err)
	}
	n1, former := c.Nodes[0], c.Nodes[2]
	o.await(unreachableMail+" --url "+n1.URL, 0)
	if err := c.Converged(o.ctx); err != nil {
		t.Fatal(err)
	}
	o.await("cluster drain "+former.Name+" --url "+n1.URL, 0) // or it could remain a voter, if it is not yet seen to be down
	former.Kill()
	o.await("cluster replicas 1 --wait --url "+n1.URL, 0)
	if err := former.Start(o.ctx); err != nil {
		t.Fatal(err)
	}
	testkit.EventuallyContext(o.ctx, t, func() error {
		ahead, err := n1.Health(o.ctx)
		if err != nil {
			return err
		}
		behind, err := former.Health(o.ctx)
		if err == nil && behind.Shards[0].Applied < ahead.Shards[0].Applied {
			return errors.New("the node lags in shard 0")
		}
		return err
	})
	for _, p := range c.Nodes {
		p.Kill()
	}
	o.run(salvageArgs(t, former.Data), 1, "shards that were moved away from these nodes: 1 (until ", "pass --former-replicas")
	o.run(salvageArgs(t, former.Data)+" --former-replicas", 0, "SALVAGED FROM "+former.Name)
	o.run(salvageArgs(t, former.Data, n1.Data, c.Nodes[1].Data), 0)
}
