//go:build integration

package cluster_test

import (
	"slices"
	"testing"

	"github.com/assent-tx/assent/internal/protocol/wire"
	"github.com/assent-tx/assent/internal/test/support/testkit"
)

// A founder that stops right after the cluster has formed is a voter, but has never entered the member table.
func TestRemovalCompletesBesideAFounderThatNeverRegistered(t *testing.T) {
	w := newWorld(t, 1)
	first, _, absent := w.add("n1"), w.add("n2"), w.add("n3")
	absent.dies = true
	w.openAll()
	w.leader(0)
	testkit.NoError(t, w.add("n4").start(0, nil, first.peer))
	testkit.Eventually(t, func() error { _, err := first.RemoveMember(t.Context(), "n2"); return err })
	w.await("n2 has left", func() bool {
		v, err := first.Cluster(t.Context())
		return err == nil && !slices.ContainsFunc(v.Members, func(m wire.Member) bool { return m.Name == "n2" })
	})

	absent.dies = false
	testkit.NoError(t, absent.start(w.shards, w.members[:3], ""))
	w.await("the founder has registered its addresses", func() bool {
		v, err := first.Cluster(t.Context())
		return err == nil && slices.ContainsFunc(v.Members, func(m wire.Member) bool { return m.HTTP == "http://n3" && m.Level > 0 })
	})
}
