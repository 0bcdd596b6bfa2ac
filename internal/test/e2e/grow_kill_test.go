//go:build deep

package e2e

import (
	"context"
	"flag"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/assent-tx/assent/internal/test/support/testkit"
	"github.com/assent-tx/assent/internal/testbed/serveproc"
)

var (
	growRounds = flag.Int("grow.rounds", 3, "how many clusters TestGrowUnderRandomCrashes grows")
	growSeed   = flag.Uint64("grow.seed", 0, "the seed of its first round; 0 picks one")
)

// Only the leader reaches the proposalPoints. Every node reaches the restartPoints, once GROW has committed.
var (
	proposalPoints = []string{"before-append:GROW", "after-append:GROW"}
	restartPoints  = []string{
		"grow:applied", "grow:term-stored", "grow:seed-stored@2", "grow:history-synced",
		"grow:before-identity", "grow:after-identity", "grow:before-exec", "grow:reopened",
	}
)

// arm starts nodes that will kill themselves at a point.
func (g *growth) arm(point string, nodes ...*serveproc.Process) {
	for _, n := range nodes {
		testkit.NoError(g.t, n.Launch(hashChecks, "ASSENT_FAILPOINT="+point))
	}
}

// startGrowing runs the command in the background, until it has succeeded or is stopped.
func (g *growth) startGrowing() (ended func() bool, stop func() error) {
	ctx, cancel := context.WithCancel(g.ctx)
	done, flags := make(chan struct{}), g.clientFlags()
	var err error
	go func() {
		defer close(done)
		err = operator{g.t, ctx, g.binary}.grow(g.shards, flags)
	}()
	stop = func() error {
		cancel()
		<-done
		return err
	}
	g.t.Cleanup(func() { _ = stop() })
	return isClosed(done), stop
}

// growDespite calls fault while the command runs. It then restarts dead nodes until all nodes have grown.
func (g *growth) growDespite(fault func()) {
	ended, stop := g.startGrowing()
	fault()
	growthPoller.Await(g.t, "the growth of every node", func() bool {
		g.launchStopped()
		return ended() && !slices.ContainsFunc(g.Nodes, func(n *serveproc.Process) bool {
			health, err := n.Health(g.ctx)
			return err != nil || len(health.Shards) != g.shards
		})
	})
	testkit.NoError(g.t, stop())
}

func (g *growth) awaitDeath() {
	testkit.Poller{Timeout: patience}.Await(g.t, "the failpoint", func() bool { return slices.ContainsFunc(g.Nodes, (*serveproc.Process).Died) })
}

func (g *growth) transfer(shard int, to *serveproc.Process) {
	growthPoller.Eventually(g.t, func() error {
		if g.Leader(g.ctx, uint32(shard)) == to {
			return nil
		}
		err := g.operator().try(fmt.Sprint("cluster transfer ", shard, " --to ", to.Name, g.clientFlags()), 0)
		return fmt.Errorf("%s does not lead shard %d: %w", to.Name, shard, err)
	})
}

func TestGrowSurvivesACrashOfOneNode(t *testing.T) {
	for _, point := range proposalPoints {
		t.Run(point, func(t *testing.T) {
			t.Parallel()
			g := newGrowth(t, "--retention", "1s")
			g.arm(point, g.Nodes...)
			g.open().underOpenWork(func() { g.growDespite(g.awaitDeath) })
		})
	}
	for _, point := range restartPoints {
		for leader, role := range []string{"leader", "follower"} {
			t.Run(point+"/"+role, func(t *testing.T) {
				t.Parallel()
				g := newGrowth(t, "--retention", "1s")
				victim := g.Nodes[0]
				g.arm(point, victim)
				g.open().transfer(0, g.Nodes[leader])
				g.underOpenWork(func() {
					g.growDespite(func() {
						g.awaitDeath()
						g.awaitShards(g.shards, g.Others(victim)...)
						g.goesOn(g.ctx)
					})
					g.transfer(1, victim) // the lock's holder has its home there
				})
			})
		}
	}
}

func TestGrowSurvivesACrashOfAllNodes(t *testing.T) {
	for _, point := range slices.Concat(proposalPoints, restartPoints) {
		t.Run(point, func(t *testing.T) {
			t.Parallel()
			g := newGrowth(t, "--retention", "1s")
			g.arm(point, g.Nodes...)
			g.open().underOpenWork(func() {
				g.growDespite(func() {
					g.awaitDeath()
					if slices.Contains(restartPoints, point) { // a node that has not learned of the commit never gets there
						testkit.Poller{Timeout: 3 * time.Second}.Poll(func() bool { return !slices.ContainsFunc(g.Nodes, (*serveproc.Process).Running) })
					}
					g.Close()
				})
			})
		})
	}
}

// In each round, one node dies at a random step. Random nodes are also killed at random moments, from the cut until the
// new shards are at work.
func TestGrowUnderRandomCrashes(t *testing.T) {
	first := *growSeed
	if first == 0 {
		first = uint64(rand.Uint32())
	}
	for round := range uint64(*growRounds) {
		t.Run(fmt.Sprint("seed=", first+round), func(t *testing.T) {
			t.Parallel()
			dice := rand.New(rand.NewPCG(first+round, 0))
			g := newGrowth(t, "--retention", "1s")
			g.shards = []int{2, 3, 4, 6, 16}[dice.IntN(5)]
			g.arm(restartPoints[dice.IntN(len(restartPoints))], g.Nodes[0])
			g.open().underOpenWork(func() {
				g.growDespite(func() {
					testkit.Poller{Timeout: patience}.Await(t, "the cut", func() bool { return strings.Contains(g.logs(), "the cluster is growing") })
					for _, within := range []time.Duration{100 * time.Millisecond, 500 * time.Millisecond, 2 * time.Second, 4 * time.Second} {
						time.Sleep(time.Duration(dice.Int64N(int64(within))))
						g.launchStopped()
						for _, i := range dice.Perm(len(g.Nodes))[:1+dice.IntN(len(g.Nodes))] {
							g.Nodes[i].Kill()
						}
						g.launchStopped()
					}
				})
			})
		})
	}
}
