package cluster_test

import (
	"bytes"
	"context"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/assent-tx/assent/internal/cluster"
	"github.com/assent-tx/assent/internal/demo/freeport"
	"github.com/assent-tx/assent/internal/driver"
	"github.com/assent-tx/assent/internal/node"
	"github.com/assent-tx/assent/internal/reason"
	"github.com/assent-tx/assent/internal/test/porttest"
	"github.com/assent-tx/assent/internal/txn"
	"github.com/assent-tx/assent/internal/wire"
)

// TestOneNodeOfAName: of machines that were made from one template, and join at the same moment,
// one is taken in.
func TestOneNodeOfAName(t *testing.T) {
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
		t.Errorf("%d nodes of one name were taken in", taken)
	}
}

// TestFarApart: nodes with a round trip of 0.4 s, of which a greeting and a call take several, form
// a cluster.
func TestFarApart(t *testing.T) {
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

// farAway is where a node is dialled whose every byte takes its time, in both directions.
func farAway(t *testing.T, address string, delay time.Duration) string {
	t.Helper()
	return between(t, address, func([]byte) bool { return true }, delay)
}

// between is a listener before another one. It lets a connection through that begins as it should.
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

// carry copies what comes, and closes both ends after the last byte.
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
		_, _ = to.Write(p.bytes) // of a closed one the rest is of no use
	}
	_, _ = to.Close(), from.Close()
}

// TestFollowerMoves: a node that comes back at another address is found there, although the leader,
// who has the log for it, knew the old one.
func TestFollowerMoves(t *testing.T) {
	w := newWorld(t, 1)
	w.found("n1", "n2", "n3")
	moved := w.other(w.leader(0))
	w.await("everybody knows where it is", func() bool { return w.knows(moved) })
	moved.stop()
	address, err := freeport.Address()
	if err != nil {
		t.Fatal(err)
	}
	moved.peer = address
	if err := moved.start(1, nil, ""); err != nil {
		t.Fatal(err)
	}
	w.await("it is ready", func() bool { return moved.Health().Ready && w.knows(moved) })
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

// TestMembersFileIsLost: nodes find each other at their next start although the file that says where
// they are was cut on all of them.
func TestMembersFileIsLost(t *testing.T) {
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

// TestFounderDiesUnheard: a founder that dies before it has said a word about itself can be removed.
func TestFounderDiesUnheard(t *testing.T) {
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
	if _, err := repeated(t, func(ctx context.Context) (wire.Cluster, error) { return at.RemoveMember(ctx, "n3") }); err != nil {
		t.Fatal(err)
	}
	w.await("it is forgotten", func() bool {
		v, err := at.Cluster(t.Context())
		return err == nil && len(v.Members) == 2 && len(v.Shards[0].Voters) == 2
	})
}

// A new cluster rejects most features until it has heard from every founder, so its nodes wait for a
// late founder before they report ready, but not for ever.
func TestReadinessWaitsForALateFounder(t *testing.T) {
	w := newWorld(t, 2)
	patient, impatient, late := w.add("n1"), w.add("n2"), w.add("n3")
	patient.change = func(cfg *node.Config) { cfg.Cluster.LeaderPatience = time.Hour }
	late.dies = true
	var all sync.WaitGroup
	for _, m := range w.members {
		all.Go(func() {
			if err := m.start(w.shards, w.members, ""); err != nil {
				t.Error(m.name, err)
			}
		})
	}
	all.Wait()
	w.await("n2 is ready without n3", func() bool { return impatient.Health().Ready })
	w.await("n1 waits for n3", func() bool {
		h := patient.Health()
		if h.Ready {
			t.Fatalf("n1 is ready at log level %d", patient.Driver.Level())
		}
		return strings.Contains(h.Message, "every founder")
	})

	late.dies = false
	if err := late.start(w.shards, w.members, ""); err != nil {
		t.Fatal(err)
	}
	w.await("n1 is ready", func() bool { return patient.Health().Ready })
	if level := patient.Driver.Level(); level != txn.Level {
		t.Errorf("n1 is ready at log level %d, want %d", level, txn.Level)
	}
}

// TestSecondVotesFirst: while one node grows to three, the second has its vote as soon as it has the
// log, however long the third takes for that.
func TestSecondVotesFirst(t *testing.T) {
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
	w.await("the second votes", voters(2))
	close(arrive)
	w.await("the third, too", voters(3))
}

// withoutLog is where a node is dialled whom calls reach, and no log until then.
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
