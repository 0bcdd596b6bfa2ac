//go:build integration

package console_test

import (
	"net/url"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/assent-tx/assent/internal/node"
	"github.com/assent-tx/assent/internal/protocol/wire"
	"github.com/assent-tx/assent/internal/test/support/testkit"
	"github.com/assent-tx/assent/internal/testbed/freeport"
)

// newBalancedWorld starts three nodes with one shard. Their balancer runs, so removals complete.
func newBalancedWorld(t *testing.T) *world {
	t.Helper()
	w := newWorldWith(t, func(cfg *node.Config) { cfg.Shards, cfg.Cluster.BalanceEvery = 1, 100*time.Millisecond }, 3)
	for _, n := range w.nodes {
		testkit.Await(t, "every node is ready, and has a placement", func() bool { return n.Health().Ready && len(n.Driver.Placement(0)) == 3 })
	}
	return w
}

func (w *world) startRemoval(name string) {
	w.t.Helper()
	testkit.Eventually(w.t, func() error { _, err := w.RemoveMember(w.t.Context(), name); return err })
}

func (w *world) remove(name string) {
	w.t.Helper()
	w.startRemoval(name)
	testkit.Await(w.t, name+" has left", func() bool {
		c, err := w.Cluster(w.t.Context())
		return err == nil && !slices.ContainsFunc(c.Members, func(m wire.Member) bool { return m.Name == name })
	})
}

// replaceLastNode starts a node with the name of the last one, and waits until it votes.
func (w *world) replaceLastNode() {
	w.t.Helper()
	cfg := w.config
	cfg.Data, cfg.Join, cfg.Founders, cfg.Peer = w.t.TempDir(), cfg.Founders["n1"], nil, testkit.Must(freeport.Address())
	testkit.NoError(w.t, w.addNode(cfg).Open(w.t.Context()))
	testkit.Await(w.t, "the replacement votes", func() bool {
		c, err := w.Cluster(w.t.Context())
		return err == nil && len(c.Shards[0].Voters) == 3
	})
}

func TestFormsOfARemovedNodeLeaveItsReplacementAlone(t *testing.T) {
	t.Parallel()
	w := newBalancedWorld(t)
	testkit.NoError(t, w.nodes[2].Close())
	staleFindings, removal, drain := newTab(t), newTab(t), newTab(t)
	staleFindings.withoutScript()
	staleFindings.arrive(w.console, "Node n3")
	removal.open(w.console + "remove-node?node=n3")
	drain.open(w.console + "drain?node=n3")

	w.remove("n3")
	w.replaceLastNode()

	removal.confirm("burnt")
	removal.see("Already done", "n3 is already gone", "Another node has its name now")
	drain.confirm("kernel")
	drain.see("Nothing has changed", "n3 is already gone")
	staleFindings.use("Remove…")
	staleFindings.see("Already done", "n3 is already gone")
	c, err := w.Cluster(t.Context())
	testkit.NoError(t, err)
	if len(c.Members) != 3 || c.Members[2].Draining || c.Members[2].Leaving {
		t.Errorf("members = %+v, want the replacement unchanged", c.Members)
	}
}

func TestRemovalSaysWhyItWaitsAndItsNodeCanBeDown(t *testing.T) {
	t.Parallel()
	w := newBalancedWorld(t)
	testkit.NoError(t, w.nodes[2].Close())
	b, repeat := newTab(t), newTab(t)
	b.arrive(w.console+"cluster", "1 of 3 nodes is down")
	repeat.open(w.console + "remove-node?node=n2")
	w.startRemoval("n2")
	b.arrive(w.console+"cluster", "The removal waits, because n3 is down")
	b.inspect("removal-waits")
	repeat.confirm("again")
	repeat.see("Already done", "n2 is already being removed")

	b.arrive(w.console, "The removal of node n2 waits, because n3 is down")
	b.inspect("removal-waits-finding")
	b.use("Cancel removal")
	if text := b.text("main"); strings.Contains(strings.ToLower(text), "drain") {
		t.Errorf("the form that cancels a removal speaks of draining: %s", text)
	}
	b.confirm("too early")
	b.see("n2 stays in the cluster")

	w.startRemoval("n2")
	b.arrive(w.console+"cluster", "Cancel removal")
	testkit.NoError(t, w.nodes[1].Close())
	b.arrive(w.console+"cluster", "2 of 3 nodes are down: n2 and n3", "Being removed")
	b.inspect("leaving-down")
	b.arrive(w.console, "n2 and n3 are down")
}

func TestRemovedNodeSaysSoAndTheLastVoterAsksForOthers(t *testing.T) {
	t.Parallel()
	w := newBalancedWorld(t)
	b, removed := newTab(t), w.nodes[2].URL()+"/console/"
	b.arrive(removed+"cluster", "All 3 nodes are up")
	w.remove("n3")
	b.see("This node was removed", "n1 n2")
	b.inspect("removed")
	if r := (&world{t: t, console: removed}).request("drain?node=n1", url.Values{"reason": {"kernel"}}); r.status != 410 {
		t.Errorf("a form at the removed node: status %d, want 410", r.status)
	}
	if r := (&world{t: t, console: w.nodes[2].URL()}).request("/v1/findings", nil); !strings.Contains(r.body, `"kind":"node_removed"`) {
		t.Errorf("the removed node's findings: %s", r.body)
	}
	b.use("n1")
	b.see("All 2 nodes are up")

	w.remove("n2")
	b.arrive(w.console, "Warning Shard 0 has only 1 of 3 voters", "Add 2 nodes")
	b.inspect("shrunk")
	b.use("Set voters")
	b.confirm("one is enough")
	w.reachFindings(`kind="voters_missing"`, 0)

	b.arrive(removed+"cluster", "This node was removed", "n1")
	testkit.NoError(t, w.Close())
	b.await(`![...document.querySelectorAll("main a")].some(a => a.textContent == "n1")`)
	b.see("This node was removed")
}

func TestNodeThatNeverHadPeersNeedsNoAttention(t *testing.T) {
	t.Parallel()
	w := newWorldWith(t, func(cfg *node.Config) { cfg.Founders["n1"] = testkit.Must(freeport.Address()) }, 1)
	testkit.Await(t, "the default number of voters is in the log", func() bool { return w.Driver.Replicas() == 3 })
	if page := w.request("", nil).body; strings.Contains(page, "voters") {
		t.Errorf("the page asks for voters:\n%s", page)
	}
}

func TestFormsSayWhatAVoterCountOrASecondDrainMeans(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 3)
	b := newTab(t)
	b.arrive(w.console+"replicas",
		"1 voter The cluster then survives no failure",
		"3 voters, as now The cluster then survives the failure of 1 voter",
		"5 voters Shards get only 3 of 5 voters")
	b.inspect("replicas")
	b.click("5 voters")
	b.confirm("more")
	b.see("Add 2 nodes for the rest")

	_, err := w.DrainMember(t.Context(), "n3", true)
	testkit.NoError(t, err)
	const warning = "n3 is drained too. Stopping n2 as well as n3 stops the cluster"
	b.arrive(w.console+"drain?node=n2&back=cluster", warning)
	if text := b.text("main"); strings.Contains(text, "without interrupting service") {
		t.Errorf("the second drain is called safe: %s", text)
	}
	b.inspect("second-drain")
	b.confirm("kernel")
	b.see("n2 is drained.", warning, "Do not stop all drained nodes")
}
