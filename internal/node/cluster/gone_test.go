package cluster_test

import (
	"bytes"
	"os"
	"slices"
	"testing"

	"github.com/assent-tx/assent/internal/node/driver"
	"github.com/assent-tx/assent/internal/protocol/reason"
	"github.com/assent-tx/assent/internal/protocol/wire"
)

func TestNodesWithoutTheirDirectoriesStepAsideAndCanBeBackedUp(t *testing.T) {
	w := newWorld(t, 2)
	w.found("n1", "n2", "n3")
	w.serve(w.members[0], "bank-a", "bank-b")
	lose := func(m *machine) {
		m.deleted = true
		w.await("the directory is deleted", func() bool { return os.RemoveAll(m.dir) == nil })
		w.await("another node reports it", func() bool {
			all, _ := w.other(m).Vitals(t.Context())
			return slices.ContainsFunc(all, func(v wire.Vitals) bool { return v.Name == m.name && v.DirectoryGone })
		})
		w.await("it leads nothing", func() bool { return !m.leads(0) && !m.leads(1) })
		if m.Health().Ready {
			t.Errorf("%s is still ready", m.name)
		}
	}
	first, id := w.leader(0), driver.NewID()
	lose(first)
	w.submit(w.other(first), transfer(id.String(), 1, 2, 1))

	for _, m := range w.members {
		lose(m)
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
