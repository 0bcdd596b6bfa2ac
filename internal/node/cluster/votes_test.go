//go:build integration

package cluster_test

import (
	"slices"
	"testing"
)

// votesOf returns the number of shards in which m's own replica knows that it votes.
func (w *world) votesOf(m *machine) (n int) {
	for shard := range w.shards {
		if slices.Contains(m.Log.Voters(shard), m.Log.Identity().Member) {
			n++
		}
	}
	return n
}

func TestJoiningNodeHasItsVotesOnlyOnceItVotes(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		shards uint32
		votes  []int // for each joining node, how many shards it votes in when HasItsVotes first returns true
	}{
		// The second node gets no vote, because two voters are no safer than one. The fourth is not needed.
		"one shard": {1, []int{0, 1, 0}},
		// The second node takes over one of the two shards.
		"two shards": {2, []int{1, 2}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			w := newCalmWorld(t, c.shards)
			w.found("n1")
			for shard := range c.shards { // the balancer moves no vote until every placement is recorded
				w.await("the founder's votes are recorded", func() bool { return len(w.members[0].Driver.Placement(shard)) > 0 })
			}
			for i, want := range c.votes {
				for _, m := range w.members {
					w.await(m.name+" has its votes", m.HasItsVotes)
				}
				m := w.add("n" + string(rune('2'+i)))
				if err := m.start(c.shards, nil, w.members[0].peer); err != nil {
					t.Fatal(err)
				}
				w.await(m.name+" passes the gate", func() bool { return m.Health().Ready && m.HasItsVotes() })
				if got := w.votesOf(m); got != want {
					t.Errorf("%s passes the gate with %d votes, want %d", m.name, got, want)
				}
			}
		})
	}
}
