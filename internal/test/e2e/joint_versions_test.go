//go:build deep

package e2e

import (
	"context"
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/assent-tx/assent/internal/core/txn"
	"github.com/assent-tx/assent/internal/protocol/joint"
	"github.com/assent-tx/assent/internal/protocol/localcommit"
	"github.com/assent-tx/assent/internal/test/support/jointtest"
	"github.com/assent-tx/assent/internal/test/support/testkit"
	"github.com/assent-tx/assent/internal/testbed/serveproc"
)

// TestVersionsWithoutJointCommits upgrades the nodes under new agents, and then downgrades an agent that decides.
func TestVersionsWithoutJointCommits(t *testing.T) {
	t.Parallel()
	eachRelease(t, func(r *release) bool { return r.level == txn.LevelJointCommits-1 }, upgradeToJointCommits)
}

func upgradeToJointCommits(t *testing.T, r *release) {
	released, current := must(t, r.assent), build(t)
	ctx, cancel := context.WithTimeout(t.Context(), 3*time.Minute)
	defer cancel()
	dir, p := t.TempDir(), newJointPair(ctx, t)
	c := testkit.Value(serveproc.NewPlainCluster(released, dir, 3, "--shards", "3"))(t)
	t.Cleanup(c.Close)
	testkit.NoError(t, c.Start(ctx))
	upgrade := func(n *serveproc.Process) {
		n.Kill()
		n.Use(current)
		testkit.NoError(t, n.Start(ctx))
	}
	pod := jointtest.NewPod(t, c.Nodes[0].URL)
	awaitRejectedProbe := func(d jointtest.Database) {
		t.Helper()
		testkit.EventuallyContext(ctx, t, func() error {
			_, check, err := pod.Probe(ctx, d.Service, d.DB)
			if err != nil || check.Cause != joint.Unsupported || check.Ruling != localcommit.NoRuling {
				return fmt.Errorf("the probe of %s: %+v, %w", d.Service, check, err)
			}
			return nil
		})
	}

	// One agent registers through a node of the release, and the other through a new node.
	orders := startDeclaredAgent(t, dir, "postgres", "orders", p.server.DSN("orders"), "operations: {}", strings.Join(c.URLs(), ","))
	registered(ctx, t, c.Nodes[0], []string{"orders"})
	upgrade(c.Nodes[0])
	startDeclaredAgent(t, dir, "postgres", "ledger", p.server.DSN("ledger"), "operations: {}", c.Nodes[0].URL)
	awaitRejectedProbe(p.orders)
	awaitRejectedProbe(p.ledger)
	upgrade(c.Nodes[1])
	upgrade(c.Nodes[2])
	p.join(t, pod) // neither agent has restarted

	orders.kill()
	p.abandon(ctx, t, p.orders, p.ledger)
	orders.start(t, released)
	awaitRejectedProbe(p.orders)
	_, listing := testkit.Send(ctx, t, http.MethodPost, pod.URL+"/v1/joint-branches:list", `{"database":"`+p.orders.Digest()+`"}`)
	if !strings.Contains(listing, `"service":"orders"`) || strings.Contains(listing, `"complete"`) {
		t.Errorf("the listing of a released agent is %s", listing)
	}
	p.awaitRecovery(ctx, t)
}
