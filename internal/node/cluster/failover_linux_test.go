//go:build integration

package cluster_test

// These tests need loopback addresses other than 127.0.0.1, which only Linux has by default.

import (
	"context"
	"fmt"
	"io"
	"net"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/assent-tx/assent/internal/node"
	"github.com/assent-tx/assent/internal/testbed/freeport"
)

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

// foundBehindLinks starts three nodes that connect to each other through proxies (links). Each node resolves its peers'
// names to a separate loopback address, where that node's outgoing links listen. change may be nil.
func (w *world) foundBehindLinks(change func(*node.Config)) links {
	for i := range 3 {
		m := w.add(fmt.Sprint("n", i+1))
		m.change = change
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
				return err == nil && a.Log.Participate()
			})
			during(w, func() { all.set(a, leader, linkRefusing) }, a)
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			w := newCalmWorld(t, 1)
			all := w.foundBehindLinks(nil)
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
