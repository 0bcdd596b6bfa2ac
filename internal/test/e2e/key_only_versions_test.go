//go:build deep

package e2e

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/assent-tx/assent"
	"github.com/assent-tx/assent/internal/core/txn"
	"github.com/assent-tx/assent/internal/test/support/testkit"
	"github.com/assent-tx/assent/internal/testbed/serveproc"
)

// A local commit without operations needs no log level. A release that rejects such a submission can still finish it.
func TestVersionsWithoutKeyOnlyCommits(t *testing.T) {
	t.Parallel()
	eachRelease(t, func(r *release) bool { return r.level == txn.LevelJointCommits-1 }, finishKeyOnlyCommits)
}

func finishKeyOnlyCommits(t *testing.T, r *release) {
	released, current := must(t, r.assent), build(t)
	ctx, cancel := context.WithTimeout(t.Context(), 3*time.Minute)
	defer cancel()
	c := testkit.Value(serveproc.NewPlainCluster(released, t.TempDir(), 3, "--shards", "1"))(t)
	t.Cleanup(c.Close)
	testkit.NoError(t, c.Start(ctx, hashChecks))
	l, upgraded := newKeyOnlyListener(ctx, t, c), c.Nodes[0]
	upgrade := func(n *serveproc.Process) {
		n.Kill()
		n.Use(current)
		testkit.NoError(t, n.Start(ctx, hashChecks))
	}
	upgrade(upgraded)
	for {
		leader := testkit.Value(c.AwaitLeader(ctx, 0, nil))(t)
		if leader == upgraded {
			break
		}
		leader.Kill()
		testkit.Value(c.AwaitLeader(ctx, 0, leader))(t)
		testkit.NoError(t, leader.Start(ctx, hashChecks))
	}

	l.failOver(ctx)
	err := l.receive(ctx, "freed")
	if rejected, ok := errors.AsType[*assent.Error](err); !ok || rejected.Reason != "EMPTY_OPERATIONS" {
		t.Errorf("a submission at a released node: %v", err)
	}
	expectRows(ctx, t, l.server, "postgres", "SELECT key FROM received", "kept")
	testkit.NoError(t, upgraded.Start(ctx, hashChecks))
	testkit.NoError(t, c.Converged(ctx))
	for _, n := range c.Others(upgraded) {
		upgrade(n)
	}
	l.wantOnce(ctx, "kept")
	l.wantOnce(ctx, "freed")
}
