//go:build integration

package cluster_test

import (
	"bytes"
	"context"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"sync"
	"testing"
	"time"

	"github.com/assent-tx/assent/internal/core/txn"
	"github.com/assent-tx/assent/internal/node"
	"github.com/assent-tx/assent/internal/node/cluster"
	"github.com/assent-tx/assent/internal/node/driver"
	"github.com/assent-tx/assent/internal/protocol/reason"
	"github.com/assent-tx/assent/internal/test/support/porttest"
	"github.com/assent-tx/assent/internal/testbed/freeport"
)

// When clones with the same name join concurrently, exactly one is admitted.
func TestConcurrentJoinsWithSameNameAdmitOneNode(t *testing.T) {
	w := newWorld(t, 1)
	w.found("n1")
	at := w.members[0].peer
	joined := make([]error, 4)
	var all sync.WaitGroup
	for i := range joined {
		m := w.add("n2")
		m.dir = filepath.Join(w.base, fmt.Sprint("machine-", i))
		all.Go(func() { joined[i] = m.start(0, nil, at) })
	}
	all.Wait()
	taken := 0
	for _, err := range joined {
		if err == nil {
			taken++
		} else if code(err) != reason.MemberInUse {
			t.Error(err)
		}
	}
	if taken != 1 {
		t.Errorf("%d nodes with the same name were admitted, want 1", taken)
	}
}

// A cluster forms despite a round-trip time of 0.4 s. A handshake and a call need several
// round trips.
func TestClusterFormsWithHighLatency(t *testing.T) {
	w := newWorld(t, 1)
	for _, name := range []string{"n1", "n2", "n3"} {
		m := w.add(name)
		m.listen, m.election = m.peer, 2000
		m.peer = farAway(t, m.listen, 200*time.Millisecond)
	}
	w.startAll()
	w.serve(w.members[0], "bank-a", "bank-b")
	w.submit(w.members[1], transfer(driver.NewID().String(), 1, 2, 1))
}

// farAway returns the address of a proxy that delays traffic in both directions.
func farAway(t *testing.T, address string, delay time.Duration) string {
	t.Helper()
	return between(t, address, func([]byte) bool { return true }, delay)
}

// between starts a proxy for address. It forwards a connection only if pass accepts its first
// bytes.
func between(t *testing.T, address string, pass func(greeting []byte) bool, delay time.Duration) string {
	t.Helper()
	l := porttest.Listen(t)
	var all sync.WaitGroup
	open, end := context.WithCancel(context.Background())
	t.Cleanup(func() {
		_ = l.Close()
		end()
		all.Wait()
	})
	all.Go(func() {
		for {
			near, err := l.Accept()
			if err != nil {
				return
			}
			far, err := net.Dial("tcp", address)
			if err != nil {
				_ = near.Close()
				continue
			}
			context.AfterFunc(open, func() { _, _ = near.Close(), far.Close() }) // at once if the test ended meanwhile
			all.Go(func() { carry(far, near, pass, delay) })
			all.Go(func() { carry(near, far, func([]byte) bool { return true }, delay) })
		}
	})
	return l.Addr().String()
}

// carry copies one direction of a connection, and then closes both ends.
func carry(to, from net.Conn, pass func(first []byte) bool, delay time.Duration) {
	type piece struct {
		bytes []byte
		due   time.Time
	}
	way := make(chan piece, 1024)
	go func() {
		defer close(way)
		buf := make([]byte, 64<<10)
		for first := true; ; first = false {
			n, err := from.Read(buf)
			if err != nil || first && !pass(buf[:n]) {
				return
			}
			way <- piece{bytes.Clone(buf[:n]), time.Now().Add(delay)}
		}
	}()
	for p := range way {
		time.Sleep(time.Until(p.due))
		_, _ = to.Write(p.bytes) // discard the rest if the connection is closed
	}
	_, _ = to.Close(), from.Close()
}

// A follower that restarts at a new address catches up, although the leader knew only the old
// address.
func TestFollowerCatchesUpAtANewAddress(t *testing.T) {
	w := newWorld(t, 1)
	w.found("n1", "n2", "n3")
	moved := w.other(w.leader(0))
	w.await("every node knows the follower's address", func() bool { return w.knows(moved) })
	moved.stop()
	address, err := freeport.Address()
	if err != nil {
		t.Fatal(err)
	}
	moved.peer = address
	if err := moved.start(1, nil, ""); err != nil {
		t.Fatal(err)
	}
	w.await("the follower is ready", func() bool { return moved.Health().Ready && w.knows(moved) })
}

// knows reports whether every node has the right address of a member.
func (w *world) knows(of *machine) bool {
	for _, m := range w.members {
		v, err := m.Cluster(w.t.Context())
		if err != nil {
			return false
		}
		for _, o := range v.Members {
			if o.Name == of.name && (o.Peer != of.peer || o.HTTP == "") {
				return false
			}
		}
	}
	return true
}

// Nodes find each other after a restart even if every node's members file is truncated.
func TestNodesReconnectAfterLosingTheMembersFile(t *testing.T) {
	w := newWorld(t, 1)
	w.found("n1", "n2", "n3")
	for _, content := range []string{"", `[{"ID":"n1@`, "null"} {
		for _, m := range w.members {
			m.stop()
		}
		for _, m := range w.members {
			if err := os.WriteFile(filepath.Join(m.dir, cluster.MembersFile), []byte(content), 0o600); err != nil {
				t.Fatal(err)
			}
			if err := m.start(1, nil, ""); err != nil {
				t.Fatal(err)
			}
		}
		w.await("all are ready", func() bool {
			for _, m := range w.members {
				if !m.Health().Ready {
					return false
				}
			}
			return true
		})
	}
}

// A founder that dies before it has announced itself can be removed.
func TestRemoveFounderThatNeverAnnounced(t *testing.T) {
	w := newWorld(t, 1)
	for _, name := range []string{"n1", "n2", "n3"} {
		w.add(name).dies = name == "n3"
	}
	var all sync.WaitGroup
	for _, m := range w.members {
		all.Go(func() {
			if err := m.start(1, w.members, ""); err != nil {
				t.Error(m.name, err)
			}
		})
	}
	all.Wait()
	w.members = w.members[:2]
	at := w.members[0]
	if err := removeMember(t, at, "n3"); err != nil {
		t.Fatal(err)
	}
	w.await("the founder is removed", func() bool {
		v, err := at.Cluster(t.Context())
		return err == nil && len(v.Members) == 2 && len(v.Shards[0].Voters) == 2
	})
}

// foundWithoutThird starts three founders, of which the third dies as soon as the cluster exists.
func foundWithoutThird(t *testing.T, leaderTimeout time.Duration) (w *world, first *machine, startThird func()) {
	w = newWorld(t, 2)
	first, second, third := w.add("n1"), w.add("n2"), w.add("n3")
	first.change = func(cfg *node.Config) { cfg.Cluster.LeaderTimeout = leaderTimeout }
	second.change, third.change, third.dies = first.change, first.change, true
	var all sync.WaitGroup
	for _, m := range w.members {
		all.Go(func() {
			if err := m.start(w.shards, w.members, ""); err != nil {
				t.Error(m.name, err)
			}
		})
	}
	all.Wait()
	return w, first, func() {
		third.dies = false
		if err := third.start(w.shards, w.members, ""); err != nil {
			t.Fatal(err)
		}
	}
}

func TestNewClusterBeginsAtTheNewestLevel(t *testing.T) {
	w, first, startThird := foundWithoutThird(t, time.Hour)
	w.await("two founders have elected a leader", func() bool { return first.Log.Group(0).Leader() != "" })
	startThird()
	w.await("n1 is ready", func() bool {
		ready, level := first.Health().Ready, first.Driver.Level()
		if level != txn.Level && (ready || level != 0) {
			t.Fatalf("n1 has log level %d, want %d", level, txn.Level)
		}
		return ready
	})
}

func TestNewClusterDoesNotWaitForADeadFounderForEver(t *testing.T) {
	w, first, startThird := foundWithoutThird(t, time.Second)
	w.await("n1 is ready without n3", func() bool { return first.Health().Ready })
	if level := first.Driver.Level(); level != txn.Floor {
		t.Errorf("n1 has log level %d, although n3 may support only %d", level, txn.Floor)
	}
	startThird()
	w.await("the level rises", func() bool { return first.Driver.Level() == txn.Level })
}

// While one node grows to three, the second becomes a voter as soon as it has caught up,
// however long the third takes.
func TestPromotionDoesNotWaitForSlowLearner(t *testing.T) {
	w := newWorld(t, 2)
	w.found("n1")
	first := w.members[0]
	if err := w.add("n2").start(0, nil, first.peer); err != nil {
		t.Fatal(err)
	}
	third := w.add("n3")
	third.listen = third.peer
	arrive := make(chan struct{})
	third.peer = withoutLog(t, third.listen, arrive)
	if err := third.start(0, nil, first.peer); err != nil {
		t.Fatal(err)
	}
	voters := func(n int) func() bool {
		return func() bool {
			v, err := first.Cluster(t.Context())
			return err == nil && len(v.Shards[0].Voters) == n && len(v.Shards[1].Voters) == n
		}
	}
	w.await("two voters", voters(2))
	close(arrive)
	w.await("three voters", voters(3))
}

// withoutLog returns the address of a proxy that forwards calls, but blocks log replication
// until the channel is closed.
func withoutLog(t *testing.T, address string, until <-chan struct{}) string {
	t.Helper()
	return between(t, address, func(greeting []byte) bool {
		select {
		case <-until:
			return true
		default:
			return bytes.Contains(greeting, []byte(`"kind":"call"`))
		}
	}, 0)
}
