//go:build integration

package e2e

import (
	"fmt"
	"testing"
)

func TestGrowKeepsOpenWork(t *testing.T) {
	t.Parallel()
	g := newGrowth(t, "--retention", "1s").open()
	o, grow := g.operator(), "cluster grow"+g.clientFlags()
	o.await(fmt.Sprint(grow, " --check --shards ", g.shards), 0)
	g.underOpenWork(func() {
		g.awaitShards(1, g.Nodes...)
		g.grow()
		g.grow()
	})
	o.await(fmt.Sprint(grow, " --yes --shards ", 2*g.shards), 4, "restore --shards")
	o.await("audit"+g.clientFlags(), 0, "grow")
}
