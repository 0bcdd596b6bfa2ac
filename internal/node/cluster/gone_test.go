//go:build integration

package cluster_test

import (
	"bytes"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/assent-tx/assent/internal/node/driver"
	"github.com/assent-tx/assent/internal/protocol/reason"
	"github.com/assent-tx/assent/internal/protocol/wire"
)

// loseDirectory deletes the directory of a node with two shards.
func (w *world) loseDirectory(m *machine) {
	m.deleted = true
	w.await("the directory is deleted", func() bool { return os.RemoveAll(m.dir) == nil })
	w.await("another node reports it", func() bool {
		all, _ := w.other(m).Vitals(w.t.Context())
		return slices.ContainsFunc(all, func(v wire.Vitals) bool { return v.Name == m.name && v.DirectoryGone })
	})
	w.await("it leads nothing", func() bool { return !m.leads(0) && !m.leads(1) })
	if m.Health().Ready {
		w.t.Errorf("%s is still ready", m.name)
	}
}

func TestNodesWithoutTheirDirectoriesStepAsideAndCanBeBackedUp(t *testing.T) {
	w := newWorld(t, 2)
	w.found("n1", "n2", "n3")
	w.serve(w.members[0], "bank-a", "bank-b")
	first, id := w.leader(0), driver.NewID()
	w.loseDirectory(first)
	w.submit(w.other(first), transfer(id.String(), 1, 2, 1))

	for _, m := range w.members {
		w.loseDirectory(m)
	}
	if _, err := first.Submit(t.Context(), transfer(driver.NewID().String(), 1, 2, 1)); code(err) != reason.NotReady {
		t.Errorf("a transaction without any directory: %v", err)
	}
	for _, m := range w.members {
		if _, parts := w.backUp(m); !bytes.Contains(slices.Concat(parts...), id[:]) {
			t.Errorf("the backup by %s lacks the commit that %s has missed", m.name, first.name)
		}
	}
}

func TestBackupWithoutQuorumIsCurrentOrRejected(t *testing.T) {
	w := newWorld(t, 2)
	w.found("n1", "n2", "n3")
	w.serve(w.members[0], "bank-a", "bank-b")
	stale, id := w.members[0], driver.NewID()
	w.loseDirectory(stale)
	w.submit(w.members[1], transfer(id.String(), 1, 2, 1))
	second, survivor := w.members[1], w.members[2]
	w.loseDirectory(second)
	w.await("the survivor leads nothing", func() bool { return !survivor.leads(0) && !survivor.leads(1) })
	if _, parts := w.backUp(stale); !bytes.Contains(slices.Concat(parts...), id[:]) {
		t.Error("the backup lacks a commit")
	}

	rejected := func() bool {
		b, err := stale.Backup(t.Context(), true)
		if err == nil {
			b.Release()
			t.Fatal("a stale copy was backed up")
		}
		return strings.Contains(err.Error(), "have restarted: n2, n3")
	}
	second.stop()
	survivor.stop()
	w.await("a rejection while the survivor is down", rejected)
	if err := survivor.start(2, w.members, ""); err != nil {
		t.Fatal(err)
	}
	w.await("the survivor responds", func() bool {
		all, _ := stale.Vitals(t.Context())
		return slices.ContainsFunc(all, func(v wire.Vitals) bool { return v.Name == survivor.name && v.Responded })
	})
	w.await("a rejection while the commit is only in its log", rejected)
}
