//go:build integration

package console_test

import (
	"testing"

	"github.com/assent-tx/assent/internal/test/support/testkit"
)

func TestLostNodeIsLeftWarnedOfAndRemoved(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 3)
	b := newTab(t)
	b.tolerate("net::ERR_", "status of 503")
	b.arrive(w.nodes[2].URL()+"/console/cluster", "All 3 nodes are up")
	testkit.NoError(t, w.nodes[2].Close())
	b.see("This page no longer updates", "Open it at another node: n1 n2")
	b.await(`!document.body.innerText.includes("All 3 nodes are up")`)
	b.inspect("outdated")
	b.use("n1")
	b.see("Every shard has a leader. 1 of 3 nodes is down")

	const warning = "The quorum needs n2, because n3 is down. Stopping n2 now stops the cluster"
	b.arrive(w.console+"drain?node=n2&back=cluster", warning, "3 shards stop if you stop the node")
	b.inspect("drain-needed")
	b.confirm("kernel")
	b.see("n2 is drained.", warning, "Do not stop it")
	b.inspect("drained-needed")

	b.arrive(w.console, "n3")
	b.use("Remove…")
	b.inspect("remove-node")
	b.confirm("burnt")
	w.wantAudit("remove", "", "burnt")
	b.arrive(w.console+"cluster", "Cancel removal")
	b.use("Set voters")
	b.click("1 voter")
	b.confirm("smaller")
	w.wantAudit("replicas", "", "smaller")
}

func TestLossOfIdempotencyKeysIsAcceptedFromItsFinding(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 1)
	w.restorePaused()
	b := newTab(t)
	b.arrive(w.console, "Idempotency keys may have been lost")
	b.click("Idempotency keys may have been lost")
	b.use("Accept the loss")
	b.inspect("accept-loss")
	b.confirm("no retries")
	w.wantAudit("accept_loss", "", "no retries")
	b.arrive(w.console+"accept-loss", "is not rejecting unknown idempotency keys")
}
