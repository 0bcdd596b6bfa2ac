//go:build integration

package cluster_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/assent-tx/assent/internal/core/shard"
	"github.com/assent-tx/assent/internal/core/txn"
	"github.com/assent-tx/assent/internal/node"
	"github.com/assent-tx/assent/internal/node/driver"
	"github.com/assent-tx/assent/internal/test/support/metrictest"
)

// failoverElectionMs keeps the election timeout from preempting an early election on a slow machine.
const failoverElectionMs = 3000

// failoverChecks returns how many of a node's checks of a leader had the given result.
func (m *machine) failoverChecks(result string) (n int) {
	m.t.Helper()
	return int(metrictest.Value(m.t, m.registry, "assent_failover_checks_total", `result="`+result+`"`))
}

func (w *world) earlyElections() (n int) {
	for _, m := range w.members {
		n += m.failoverChecks("election")
	}
	return n
}

// awaitConnected waits until every node has a connection to every other, and knows the leader of shard 0.
func (w *world) awaitConnected() {
	w.t.Helper()
	w.await("all nodes are connected", func() bool {
		view, err := w.members[0].Cluster(w.t.Context())
		if err != nil {
			return false
		}
		for _, from := range w.members {
			for _, to := range view.Members {
				if to.Name == from.name {
					continue
				}
				if _, err := from.Port.Call(w.t.Context(), to.ID, "ping", nil); err != nil || !from.Health().Ready {
					return false
				}
			}
		}
		return true
	})
}

func TestDeadLeaderIsReplacedEarly(t *testing.T) {
	for _, c := range []struct {
		name   string
		shards uint32
		lacks  []string
	}{
		{"one shard", 1, nil},
		{"six shards", 6, nil},
		{"older voters abstain", 1, []string{"failover"}},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			w := newCalmWorld(t, c.shards)
			for _, name := range []string{"n1", "n2", "n3"} {
				m := w.add(name)
				m.election, m.lacks = failoverElectionMs, c.lacks
			}
			w.startAll()
			w.awaitConnected()
			dead := w.leader(0)
			dead.stop()
			for i := range c.shards {
				w.leader(i)
			}
			// The dead node's last status is still recent. A transfer to it would stall the shard.
			if _, err := w.leader(0).TransferShard(t.Context(), 0, dead.name); c.lacks == nil && !strings.Contains(fmt.Sprint(err), "not a live") {
				t.Errorf("a transfer to the dead node returned %v", err)
			}
			if c.lacks == nil {
				w.await("an early election is counted", func() bool { return w.earlyElections() > 0 })
			} else if n := w.earlyElections(); n > 0 || w.other(dead).failoverChecks("declined") == 0 {
				t.Errorf("%d early elections, and %d declined", n, w.other(dead).failoverChecks("declined"))
			}
		})
	}
}

// A lock request that was sent to a dead leader must not wait for the resend timer.
func TestLostMessageIsResentToNewLeader(t *testing.T) {
	t.Parallel()
	w := newCalmWorld(t, 2)
	for _, name := range []string{"n1", "n2", "n3"} {
		m := w.add(name)
		m.lacks = []string{"failover"} // so that the request is sent before the election
		m.change = func(cfg *node.Config) {
			cfg.Node.Shard = shard.DefaultConfig()
			cfg.Node.Shard.ResendUs = time.Hour.Microseconds()
		}
	}
	w.startAll()
	w.serve(w.members[0], "bank-a", "bank-b")
	locks := txn.LockShard("bank-a", "accounts", 1, 2)
	var home, dead *machine
	w.await("the shards have different leaders, and can exchange messages", func() bool {
		home, dead = w.leader(1-locks), w.leader(locks)
		return home != dead && home.Driver.Level() >= txn.LevelSpread
	})
	s := transfer(driver.NewID().WithHome(1-locks, 2).String(), 1, 2, 1)
	s.Timeout = time.Minute
	dead.stop()
	w.submit(home, s)
}
