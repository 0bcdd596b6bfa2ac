//go:build integration

package cluster_test

// These tests need loopback addresses other than 127.0.0.1, which only Linux has by default.

import (
	"context"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/assent-tx/assent/internal/node/cluster"
	"github.com/assent-tx/assent/internal/protocol/wire"
	"github.com/assent-tx/assent/internal/testbed/freeport"
)

// When all nodes restart at new addresses, they find each other through --cluster or a chain
// of --join flags, even if they have swapped addresses.
func TestClusterRecoversWhenAllAddressesChange(t *testing.T) {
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
		"swapped addresses": func() {
			w.move(t) // so no node has cached these addresses yet
			w.startAll()
			w.await("every node has stored the new addresses", func() bool {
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

// A node that advertises a stale address is dialed at the source address of its connections.
func TestNodeAdvertisingAStaleAddressIsStillReached(t *testing.T) {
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
