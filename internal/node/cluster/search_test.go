//go:build integration

package cluster_test

import (
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/assent-tx/assent/internal/protocol/wire"
	"github.com/assent-tx/assent/internal/testbed/freeport"
)

// move stops all nodes and gives each a new address for its next start.
func (w *world) move(t *testing.T) {
	t.Helper()
	for _, m := range w.members {
		m.stop()
	}
	for _, m := range w.members {
		address, err := freeport.Address()
		if err != nil {
			t.Fatal(err)
		}
		m.peer = address
	}
}

func (w *world) ready() bool {
	return !slices.ContainsFunc(w.members, func(m *machine) bool { return !m.Health().Ready })
}

// Nodes that cannot find each other report the addresses that they tried. One node that is
// given the new addresses reconnects them all.
func TestLostPeersAreReportedAndRediscovered(t *testing.T) {
	w := newWorld(t, 1)
	w.found("n1", "n2", "n3")
	one, two, three := w.members[0], w.members[1], w.members[2]
	old := two.peer
	w.move(t)
	var all sync.WaitGroup
	for _, m := range w.members {
		all.Go(func() {
			if err := m.start(0, nil, ""); err != nil {
				t.Error(err)
			}
		})
	}
	all.Wait()
	w.await("n1 reports the addresses that it tried for n2", func() bool {
		v, err := one.Cluster(t.Context())
		return err == nil && strings.Contains(one.Health().Message, "n2 does not respond at "+old) && slices.ContainsFunc(v.Members, func(m wire.Member) bool {
			return m.Name == "n2" && m.State == "down" && slices.Equal(m.UnreachableAt, []string{old})
		})
	})
	three.stop()
	if err := three.start(0, []*machine{one, two}, ""); err != nil {
		t.Fatal(err)
	}
	w.await("n3 has reconnected the cluster", w.ready)
}

// Flags that point to another cluster's nodes affect neither cluster, even if the node names
// match.
func TestFlagsPointingToOtherClusterAreHarmless(t *testing.T) {
	w, foreign := newWorld(t, 1), newWorld(t, 1)
	foreign.found("n1", "n2")
	w.found("n1", "n2", "n3")
	id := func(m *machine) string {
		v, err := m.Cluster(t.Context())
		if err != nil {
			t.Fatal(m.name, err)
		}
		return v.ID
	}
	own, other := id(w.members[0]), id(foreign.members[0])
	w.move(t)
	for _, m := range w.members {
		if err := m.start(0, foreign.members, foreign.members[1].peer); err != nil {
			t.Fatal(err)
		}
	}
	w.await("the other cluster at --join is reported", func() bool {
		return !slices.ContainsFunc(w.members, func(m *machine) bool {
			return !strings.Contains(m.Health().Message, "no node of this cluster responds at --join "+foreign.members[1].peer)
		})
	})
	last := w.members[2]
	last.stop()
	if err := last.start(0, w.members, foreign.members[1].peer); err != nil {
		t.Fatal(err)
	}
	w.await("a node with the right addresses has reconnected the cluster", w.ready)
	for _, m := range w.members {
		if id(m) != own {
			t.Errorf("%s is in cluster %s, not %s", m.name, id(m), own)
		}
	}
	for _, m := range foreign.members {
		if v, err := m.Cluster(t.Context()); err != nil || v.ID != other || len(v.Members) != 2 || !m.Health().Ready {
			t.Errorf("%s: view = %+v, %v; want the other cluster unchanged and ready", m.name, v, err)
		}
	}
}
