//go:build integration

package cluster_test

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/assent-tx/assent/internal/node/replog"
	"github.com/assent-tx/assent/internal/protocol/wire"
)

// n1 and n2 acknowledge a write while n3 is down. Then n1 is lost, and n2's directory is
// reverted to an earlier state. n2 must not form a quorum with n3.
func TestRevertedDirectoryCannotFormQuorum(t *testing.T) {
	w := newWorld(t, 1)
	w.found("n1", "n2", "n3")
	n1, n2, n3 := w.members[0], w.members[1], w.members[2]
	n2.stop()
	kept := filepath.Join(w.base, "kept")
	if err := os.CopyFS(kept, os.DirFS(n2.dir)); err != nil {
		t.Fatal(err)
	}
	start := func(members ...*machine) {
		t.Helper()
		for _, m := range members {
			if err := m.start(w.shards, w.members, ""); err != nil {
				t.Fatal(m.name, err)
			}
		}
	}
	start(n2)
	w.await("n3 has recorded n2's current run", func() bool { return n2.Log.KnownTo(n3.Log.Identity().Member) })
	n3.stop()
	w.serve(n1, "bank-a") // acknowledged
	n1.stop()
	n2.stop()

	n2.dir, n2.fatal = kept, make(chan error, 1)
	start(n2, n3)
	select {
	case err := <-n2.fatal:
		if !errors.Is(err, replog.ErrReverted) {
			t.Fatal(err)
		}
	case <-time.After(30 * time.Second):
		t.Fatal("the node with the reverted directory kept running")
	}
	n2.stop()
	start(n1)
	w.await("the others are ready", func() bool { return n1.Health().Ready && n3.Health().Ready })
	if services, err := n3.Services(t.Context()); err != nil || len(services) != 1 {
		t.Errorf("an acknowledged registration was lost: %v, %v", services, err)
	}
}

// Both of n3's peers are replaced while it is down. It must rejoin although no member in its
// log is left to vouch for its directory.
func TestRejoinAfterAllPeersWereReplaced(t *testing.T) {
	w := newWorld(t, 1)
	w.found("n1", "n2", "n3")
	n1, n2, n3 := w.members[0], w.members[1], w.members[2]
	w.await("n3 is in the table", func() bool {
		v, err := n1.Cluster(t.Context())
		return err == nil && slices.ContainsFunc(v.Members, func(o wire.Member) bool { return o.Name == "n3" && o.HTTP != "" })
	})
	n3.stop()
	for _, old := range []*machine{n1, n2} {
		m := w.add(fmt.Sprint("n", len(w.members)+1))
		if err := m.start(w.shards, nil, n2.peer); err != nil {
			t.Fatal(err)
		}
		w.await(m.name+" is ready", func() bool { return m.Health().Ready })
		if err := removeMember(t, m, old.name); err != nil {
			t.Fatal(err)
		}
		w.await(old.name+" is removed", func() bool {
			v, err := m.Cluster(t.Context())
			return err == nil && !slices.ContainsFunc(v.Members, func(o wire.Member) bool { return o.Name == old.name })
		})
	}
	n1.stop()
	n2.stop()
	if err := n3.start(w.shards, w.members[:3], ""); err != nil {
		t.Fatal(err)
	}
	w.await("n3 is ready", func() bool { return n3.Health().Ready })
}
