package cluster_test

import (
	"context"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/assent-tx/assent/internal/cluster"
	"github.com/assent-tx/assent/internal/demo/freeport"
	"github.com/assent-tx/assent/internal/wire"
)

// move stops everybody, and has each come back at a new address.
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

// TestAllMoved: nodes that all come back at new addresses find each other by --cluster, or along one
// chain of --join, and also where each has the address that another one had.
func TestAllMoved(t *testing.T) {
	w := newWorld(t, 2)
	w.found("n1", "n2", "n3")
	one, two, three := w.members[0], w.members[1], w.members[2]
	for what, restart := range map[string]func(){
		"--cluster names all": func() {
			w.move(t)
			w.startAll()
		},
		"each knows one": func() {
			w.move(t)
			for m, at := range map[*machine]string{one: "", two: one.peer, three: two.peer} {
				if err := m.start(0, nil, at); err != nil {
					t.Fatal(err)
				}
			}
		},
		"one name for all": func() {
			w.move(t)
			_, number, _ := net.SplitHostPort(one.peer)
			for i, m := range w.members {
				m.peer = fmt.Sprintf("127.0.0.%d:%s", i+1, number)
				m.names = func(context.Context, string) ([]string, error) {
					return []string{"127.0.0.1", "127.0.0.2", "127.0.0.3"}, nil
				}
			}
			for _, m := range w.members {
				if err := m.start(0, nil, "nodes.test:"+number); err != nil {
					t.Fatal(err)
				}
			}
		},
		"they have changed places": func() {
			w.move(t) // so nobody has these addresses at hand yet
			w.startAll()
			w.await("everybody has written down where all are", func() bool {
				return !slices.ContainsFunc(w.members, func(m *machine) bool {
					content, err := os.ReadFile(filepath.Join(m.dir, cluster.MembersFile))
					return err != nil || slices.ContainsFunc(w.members, func(o *machine) bool { return !strings.Contains(string(content), o.peer) })
				})
			})
			for _, m := range w.members {
				m.stop()
			}
			one.peer, two.peer, three.peer = two.peer, three.peer, one.peer
			for _, m := range w.members {
				if err := m.start(0, nil, ""); err != nil {
					t.Fatal(err)
				}
			}
		},
	} {
		restart()
		w.await(what, w.ready)
		for _, m := range w.members {
			w.await(what+", and the table is right", func() bool { return w.knows(m) })
		}
	}
}

// TestDialledInVain: nodes that cannot find each other say where they have tried, and are found by one
// that is told where they are.
func TestDialledInVain(t *testing.T) {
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
	w.await("n1 says where it looks for n2", func() bool {
		v, err := one.Cluster(t.Context())
		return err == nil && strings.Contains(one.Health().Message, "n2 does not respond at "+old) && slices.ContainsFunc(v.Members, func(m wire.Member) bool {
			return m.Name == "n2" && m.State == "down" && slices.Equal(m.UnreachableAt, []string{old})
		})
	})
	three.stop()
	if err := three.start(0, []*machine{one, two}, ""); err != nil {
		t.Fatal(err)
	}
	w.await("n3 has brought all together", w.ready)
}

// TestStaleOwnAddress: a node that tells an address which it does not have any more is dialled where it speaks from.
func TestStaleOwnAddress(t *testing.T) {
	w := newWorld(t, 1)
	w.found("n1", "n2", "n3")
	m := w.members[2]
	m.stop()
	address, err := freeport.Address()
	if err != nil {
		t.Fatal(err)
	}
	m.listen, m.peer = address, strings.Replace(address, "127.0.0.1", "127.0.0.9", 1)
	if err := m.start(0, nil, ""); err != nil {
		t.Fatal(err)
	}
	w.await("all reach each other", func() bool {
		return w.ready() && !slices.ContainsFunc(w.members, func(m *machine) bool {
			v, err := m.Cluster(t.Context())
			return err != nil || slices.ContainsFunc(v.Members, func(o wire.Member) bool { return len(o.UnreachableAt) > 0 || o.State != "up" })
		})
	})
}

// TestForeignHint: flags that name nodes of another cluster, of the same names even, change neither.
func TestForeignHint(t *testing.T) {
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
	w.await("it is said whose node is at --join", func() bool {
		return !slices.ContainsFunc(w.members, func(m *machine) bool {
			return !strings.Contains(m.Health().Message, "no node of this cluster responds at --join "+foreign.members[1].peer)
		})
	})
	last := w.members[2]
	last.stop()
	if err := last.start(0, w.members, foreign.members[1].peer); err != nil {
		t.Fatal(err)
	}
	w.await("one that knows the others has brought them together", w.ready)
	for _, m := range w.members {
		if id(m) != own {
			t.Errorf("%s is in cluster %s, not %s", m.name, id(m), own)
		}
	}
	for _, m := range foreign.members {
		if v, err := m.Cluster(t.Context()); err != nil || v.ID != other || len(v.Members) != 2 || !m.Health().Ready {
			t.Errorf("%s: %+v, %v", m.name, v, err)
		}
	}
}
