//go:build integration

package e2e

import (
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/assent-tx/assent/internal/node/driver"
	"github.com/assent-tx/assent/internal/test/support/testkit"
	"github.com/assent-tx/assent/internal/testbed/serveproc"
)

// These tests plant a bug in the loading of snapshots: a node misreads the label of one transaction.

const (
	quickHashChecks = "ASSENT_HASH_CHECK_US=300000"
	noHashChecks    = "ASSENT_HASH_CHECK_US=3600000000000"
)

func misreads(shard int) string { return fmt.Sprintf("ASSENT_MISREAD_%d=as-written:as-misread", shard) }

// divergence is a bank with two shards, and with that label in every snapshot.
type divergence struct {
	*cluster
	o operator
}

func newDivergence(t *testing.T, nodes int, checks string) divergence {
	prepare := func(binary, dir string, _ int, flags ...string) (*serveproc.Cluster, error) {
		if nodes > 1 {
			return serveproc.NewPlainCluster(binary, dir, nodes, append(flags, "--election-timeout", "1500ms")...)
		}
		p, err := serveproc.New(binary, filepath.Join(dir, "alone"), flags...)
		return &serveproc.Cluster{Nodes: []*serveproc.Process{p}}, err
	}
	d := divergence{o: newOperator(t), cluster: clusterOf(t, prepare, 2, "--snapshot-bytes", "1MiB", "--log-level", "debug")}
	ctx := d.o.ctx
	testkit.NoError(t, d.Start(ctx, checks))
	d.connect()
	d.bank.covered, d.mayDiverge = true, true
	d.behindGate(ctx, "bank-a")
	d.behindGate(ctx, "bank-b")
	at := " --url " + d.Nodes[0].URL
	d.o.await("service put mail --action send="+mailbox(t)+at, 0)
	for shard := range uint32(2) {
		submit := func(args string) { d.o.await("txn submit --id "+driver.NewID().WithHome(shard, 2).String()+args+at, 0) }
		submit(" --op mail/send=1 --label note=as-written")
		testkit.NoError(t, d.Converged(ctx))
		for range 2 { // together they exceed --snapshot-bytes
			submit(strings.Repeat(` --op mail/send="`+strings.Repeat("x", 90_000)+`"`, 6))
		}
		for _, n := range d.Nodes {
			testkit.EventuallyContext(ctx, t, func() error { return hasSnapshot(n, shard) })
		}
	}
	return d
}

func mailbox(t *testing.T) string {
	server := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) { _, _ = io.Copy(io.Discard, r.Body) }))
	t.Cleanup(server.Close)
	return server.URL
}

func hasSnapshot(n *serveproc.Process, shard uint32) error {
	files, err := filepath.Glob(filepath.Join(n.Data, "snapshots", fmt.Sprint(shard), "*.snap"))
	if err == nil && len(files) == 0 {
		err = fmt.Errorf("%s has no snapshot of shard %d", n.Name, shard)
	}
	return err
}

// commitUntil runs transfers until the condition holds, and then some more.
func (d divergence) commitUntil(condition func() error) {
	d.t.Helper()
	l, working := d.newLoad(d.o.ctx)
	d.oneShots(working, l, 2)
	testkit.EventuallyContext(d.o.ctx, d.t, condition)
	testkit.NoError(d.t, d.bank.progress(d.o.ctx, 20))
	l.stop()
}

func (d divergence) restart(n *serveproc.Process, env ...string) {
	d.t.Helper()
	n.Terminate()
	testkit.NoError(d.t, n.Start(d.o.ctx, env...))
}

// awaitVerdicts checks that exactly the given replicas are set aside, while the bank keeps committing.
func (d divergence) awaitVerdicts(shardOf map[*serveproc.Process]int) {
	d.t.Helper()
	var want []string
	for n, shard := range shardOf {
		want = append(want, fmt.Sprintf("node %s has diverged in shard %d", n.Name, shard))
	}
	d.commitUntil(func() error {
		for n, shard := range shardOf {
			if _, err := os.Stat(filepath.Join(n.Data, fmt.Sprint("set-aside-", shard))); err != nil {
				return err
			}
		}
		return nil
	})
	d.o.await("status --url "+d.Nodes[0].URL, 2, want...)
	for _, n := range d.Nodes {
		_, faulty := shardOf[n]
		testkit.EventuallyContext(d.o.ctx, d.t, func() error {
			body, err := n.Get(d.o.ctx, "/readyz/agents?strict")
			if !faulty {
				return err
			}
			if err == nil || !strings.Contains(fmt.Sprint(string(body), err), "set aside") {
				return errors.Join(err, fmt.Errorf("the gate of %s does not report the verdict", n.Name))
			}
			return nil
		})
	}
	if d.quiet(d.o.ctx) {
		d.bank.audit(d.o.ctx, d.t)
	}
}

//tiers:deep
func TestSnapshotBugInFollowersOfTwoShards(t *testing.T) {
	d := newDivergence(t, 3, quickHashChecks)
	d.restart(d.Nodes[1], quickHashChecks, misreads(0))
	d.awaitVerdicts(map[*serveproc.Process]int{d.Nodes[1]: 0})
	d.restart(d.Nodes[2], quickHashChecks, misreads(1))
	d.awaitVerdicts(map[*serveproc.Process]int{d.Nodes[1]: 0, d.Nodes[2]: 1})
}

// Only the faulty node starts comparisons, so it is the leader when the verdict falls.
func TestSnapshotBugInTheLeader(t *testing.T) {
	d := newDivergence(t, 3, noHashChecks)
	faulty := d.Nodes[2]
	d.restart(faulty, quickHashChecks, misreads(1))
	for _, n := range d.Others(faulty) {
		d.o.await("cluster drain "+n.Name+" --url "+faulty.URL, 0)
	}
	d.awaitVerdicts(map[*serveproc.Process]int{faulty: 1})
}

// This test follows the runbook.
//
//tiers:deep
func TestSnapshotBugInEveryNode(t *testing.T) {
	for name, nodes := range map[string]int{"standalone": 1, "cluster": 3} {
		t.Run(name, func(t *testing.T) {
			d := newDivergence(t, nodes, quickHashChecks)
			o, first := d.o, d.Nodes[0]
			d.commitUntil(func() error { return comparedBothShards(first) })
			testkit.NoError(t, d.Settled(o.ctx))
			file, data := filepath.Join(d.dir, "salvaged.backup"), filepath.Join(d.dir, "restored")
			salvage := "backup --out " + file
			for _, n := range d.Nodes {
				n.Kill()
				salvage += " --data " + n.Data
			}
			for _, n := range d.Nodes {
				testkit.NoError(t, os.Truncate(n.LogFile(), 0))
				testkit.NoError(t, n.Launch(misreads(0), misreads(1)))
			}
			o.await("status --url "+first.URL, 2, "No replica may lead shards 0 and 1", "backup --data DIR --accept-diverged")
			// A diverged registry alone bars a node from leading shard 1, so status may be ahead of that shard's replay.
			verdict := regexp.MustCompile(`STATE DIVERGED.* shard=1 `)
			for _, n := range d.Nodes {
				testkit.Await(t, n.Name+" sets shard 1 aside", func() bool { return verdict.MatchString(n.LogText()) })
			}
			for _, n := range d.Nodes {
				if code := n.Terminate(); code != 0 {
					t.Errorf("%s exited with %d", n.Name, code)
				}
				if strings.Contains(n.LogText(), "msg=leading") {
					t.Errorf("%s led before it had compared its state", n.Name)
				}
			}

			before := fingerprint(t, first.Data)
			o.run(salvage, 1, "pass --accept-diverged")
			o.run(salvage+" --accept-diverged", 0, "shard 1 comes from node")
			if !maps.Equal(fingerprint(t, first.Data), before) {
				t.Error("the backup has changed the directory")
			}
			o.run("restore --from "+file+" --data "+data+" --node node-1", 0, "assent cluster release")
			restored := serve(o.ctx, t, o.binary, data)
			o.await("status --url "+restored.URL, 2, "paused after a restore")
			o.run("cluster release --url "+restored.URL, 0)
			d.Nodes = []*serveproc.Process{restored}
			d.connect()
			for id, state := range d.bank.told {
				if got, err := d.client.Get(o.ctx, id); err != nil || got.State != state {
					t.Fatalf("transaction %s was %s, and is now %+v: %v", id, state, got, err)
				}
			}
			d.commitUntil(func() error { return nil })
			if d.quiet(o.ctx) {
				d.bank.audit(o.ctx, t)
			}
		})
	}
}

// comparedBothShards reads the node's debug log.
func comparedBothShards(n *serveproc.Process) error {
	for shard := range 2 {
		if !regexp.MustCompile(fmt.Sprintf(`matches the logged hash.*shard\W+%d`, shard)).MatchString(n.LogText()) {
			return fmt.Errorf("shard %d has not been compared", shard)
		}
	}
	return nil
}
