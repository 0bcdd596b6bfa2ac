package cluster_test

import (
	"context"
	"fmt"
	"io"
	"net"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/assent-tx/assent/internal/demo/freeport"
	"github.com/assent-tx/assent/internal/driver"
	"github.com/assent-tx/assent/internal/node"
	"github.com/assent-tx/assent/internal/shard"
	"github.com/assent-tx/assent/internal/txn"
)

// failoverElectionMs keeps the election timeout from preempting an early election on a slow machine.
const failoverElectionMs = 3000

// failoverChecks returns how many of a node's checks of a leader had the given result.
func (m *machine) failoverChecks(result string) (n int) {
	m.t.Helper()
	families, err := m.registry.Gather()
	if err != nil {
		m.t.Fatal(err)
	}
	for _, f := range families {
		for _, s := range f.GetMetric() {
			if f.GetName() == "assent_failover_checks_total" && s.GetLabel()[0].GetValue() == result {
				n += int(s.GetCounter().GetValue())
			}
		}
	}
	return n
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
			w := newWorld(t, c.shards)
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
	w := newWorld(t, 2)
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
	s := transfer(driver.NewID().At(1-locks, 2).String(), 1, 2, 1)
	s.Timeout = time.Minute
	dead.stop()
	w.submit(home, s)
}

type linkState int

const (
	linkUp        linkState = iota
	linkRefusing            // like the port of a dead process
	linkResetting           // accepts connections and closes them at once
)

// link is a proxy for the connections that one node dials to another.
type link struct {
	t               *testing.T
	address, target string
	listener        net.Listener // nil while refusing
	wg              sync.WaitGroup

	mu    sync.Mutex
	state linkState
	conns []net.Conn
}

// set changes the link's state and closes its connections.
func (l *link) set(state linkState) {
	l.t.Helper()
	if state == linkRefusing && l.listener != nil {
		_ = l.listener.Close()
		l.listener = nil
	}
	l.mu.Lock()
	for _, c := range l.conns {
		_ = c.Close()
	}
	l.state, l.conns = state, nil
	l.mu.Unlock()
	if state == linkRefusing {
		l.wg.Wait()
	} else if l.listener == nil {
		l.listen()
	}
}

func (l *link) listen() {
	listener, err := net.Listen("tcp", l.address)
	if err != nil {
		l.t.Fatal(err)
	}
	l.listener = listener
	l.wg.Go(func() {
		for {
			in, err := listener.Accept()
			if err != nil {
				return
			}
			l.mu.Lock()
			if l.state == linkUp {
				l.conns = append(l.conns, in)
				l.wg.Go(func() { l.carry(in) })
			} else {
				_ = in.Close()
			}
			l.mu.Unlock()
		}
	})
}

func (l *link) carry(in net.Conn) {
	defer in.Close()
	out, err := net.Dial("tcp", l.target)
	if err != nil {
		return
	}
	closeBoth := func() { _, _ = in.Close(), out.Close() }
	l.wg.Go(func() {
		_, _ = io.Copy(out, in)
		closeBoth()
	})
	_, _ = io.Copy(in, out)
	closeBoth()
}

// links holds the link from each node to each other.
type links map[[2]*machine]*link

// foundBehindLinks starts three nodes. Each resolves the others' names to a loopback address of its own, where
// its links listen.
func (w *world) foundBehindLinks() links {
	for i := range 3 {
		m := w.add(fmt.Sprint("n", i+1))
		address, err := freeport.Address()
		if err != nil {
			w.t.Fatal(err)
		}
		m.listen, m.peer, m.election = m.peer, strings.Replace(address, "127.0.0.1", m.name+".test", 1), failoverElectionMs
		m.names = func(context.Context, string) ([]string, error) { return []string{fmt.Sprint("127.0.0.", i+2)}, nil }
	}
	all := links{}
	for i, from := range w.members {
		for _, to := range w.members {
			l := &link{t: w.t, address: strings.Replace(to.peer, to.name+".test", fmt.Sprint("127.0.0.", i+2), 1), target: to.listen}
			l.set(linkUp)
			w.t.Cleanup(func() { l.set(linkRefusing) })
			all[[2]*machine{from, to}] = l
		}
	}
	w.startAll()
	return all
}

func (all links) set(from, to *machine, state linkState) { all[[2]*machine{from, to}].set(state) }

func TestHealthyLeaderIsNotDeposed(t *testing.T) {
	// during calls disrupt, and returns once each of the nodes has checked the leader several times.
	during := func(w *world, disrupt func(), nodes ...*machine) {
		w.t.Helper()
		checks := func(m *machine) int { return m.failoverChecks("alive") + m.failoverChecks("declined") }
		before := map[*machine]int{}
		for _, m := range nodes {
			before[m] = checks(m)
		}
		disrupt()
		for _, m := range nodes {
			w.await(m.name+" checks the leader", func() bool { return checks(m) >= before[m]+6 || w.earlyElections() > 0 })
		}
	}
	for name, fault := range map[string]func(w *world, all links, leader, a, b *machine){
		"a link flaps": func(w *world, all links, leader, a, b *machine) {
			for _, follower := range []*machine{a, b, a, b} {
				during(w, func() {
					all.set(leader, follower, linkRefusing)
					all.set(follower, leader, linkRefusing)
				}, follower)
				all.set(leader, follower, linkUp)
				all.set(follower, leader, linkUp)
				w.awaitConnected()
			}
		},
		"a firewall rejects connections to the leader": func(w *world, all links, leader, a, b *machine) {
			during(w, func() {
				all.set(a, leader, linkRefusing)
				all.set(b, leader, linkRefusing)
			}, a, b)
		},
		"a proxy resets all of the leader's connections": func(w *world, all links, leader, a, b *machine) {
			during(w, func() {
				all.set(leader, a, linkResetting)
				all.set(leader, b, linkResetting)
				all.set(a, leader, linkResetting)
				all.set(b, leader, linkResetting)
			}, a, b)
		},
		"a follower restarts and then loses the leader": func(w *world, all links, leader, a, _ *machine) {
			a.stop()
			all.set(leader, a, linkRefusing) // so that it never learns of a leader
			if err := a.start(0, nil, ""); err != nil {
				w.t.Fatal(err)
			}
			w.await("the follower votes again", func() bool {
				_, err := a.Port.Call(w.t.Context(), leader.Log.Identity().Member, "ping", nil)
				return err == nil && a.Log.TakePart()
			})
			during(w, func() { all.set(a, leader, linkRefusing) }, a)
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			w := newWorld(t, 1)
			all := w.foundBehindLinks()
			w.awaitConnected()
			leader := w.leader(0)
			followers := slices.DeleteFunc(slices.Clone(w.members), func(m *machine) bool { return m == leader })
			fault(w, all, leader, followers[0], followers[1])
			if n := w.earlyElections(); n > 0 {
				t.Errorf("%d early elections", n)
			}
		})
	}
}
