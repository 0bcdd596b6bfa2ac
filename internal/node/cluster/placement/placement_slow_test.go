//go:build integration

package placement

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
)

// Twenty members with 64 shards stay balanced through joins, removals, drains and failures,
// and few replicas move.
func TestLargeClusterStaysBalanced(t *testing.T) {
	for seed := range uint64(5) {
		r := rand.New(rand.NewPCG(seed, 1))
		w := &world{t: t, v: View{Replicas: 3}}
		for i := range 64 {
			w.v.Shards = append(w.v.Shards, Shard{ID: uint32(i), Voters: []string{"m00"}, Leader: "m00"})
		}
		for i := range 20 { // grow from one member
			w.v.Members = append(w.v.Members, Member{ID: fmt.Sprintf("m%02d", i), Up: true})
			w.settle(r)
		}
		w.balanced()
		next := 20
		for range 12 {
			w.moves = 0
			m := &w.v.Members[r.IntN(len(w.v.Members))]
			switch r.IntN(5) {
			case 0: // one joins
				w.v.Members = append(w.v.Members, Member{ID: fmt.Sprintf("m%02d", next), Up: true})
				next++
				w.settle(r)
			case 1: // one is removed
				m.Gone = true
				w.settle(r)
				w.v.Members = slices.DeleteFunc(w.v.Members, func(m Member) bool { return m.Gone })
			case 2: // one dies, and is removed
				m.Up = false
				w.settle(r)
				if w.moves > 0 {
					t.Fatal("a member that is down was replaced")
				}
				m.Gone = true
				w.settle(r)
				w.v.Members = slices.DeleteFunc(w.v.Members, func(m Member) bool { return m.Gone })
			case 3: // one is drained and comes back
				m.Draining = true
				w.settle(r)
				w.balanced()
				m.Draining = false
				w.settle(r)
			case 4: // one restarts
				m.Up = false
				w.settle(r)
				m.Up = true
				w.settle(r)
			}
			w.settle(r)
			w.balanced()
			if share := 64*3/len(w.v.Members) + 12; w.moves > share {
				t.Errorf("seed %d: %d replicas moved; one member's share is about %d", seed, w.moves, share)
			}
		}
	}
}
