//go:build integration

package placement

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
)

// Joins, failures, recoveries, drains and removals overlap. No step may cost a shard its
// quorum, and the cluster must settle within a few rounds once the changes stop.
func TestPlacementConvergesAfterChurn(t *testing.T) {
	worst, widest := 0, 0
	for seed := range uint64(12) {
		r := rand.New(rand.NewPCG(seed, 2))
		replicas := 3 + 2*int(seed%2)
		w := &world{t: t, v: View{Replicas: replicas, Registry: 0}}
		for i := range 64 {
			w.v.Shards = append(w.v.Shards, Shard{ID: uint32(i), Voters: []string{"m00"}, Leader: "m00"})
		}
		next := 0
		join := func() {
			w.v.Members = append(w.v.Members, Member{ID: fmt.Sprintf("m%02d", next), Up: true})
			next++
		}
		for range 20 {
			join()
			w.round(r, false)
		}
		for range 60 {
			down := 0
			for _, m := range w.v.Members {
				if !m.Up {
					down++
				}
			}
			m := &w.v.Members[r.IntN(len(w.v.Members))]
			switch r.IntN(8) {
			case 0:
				if len(w.v.Members) < 24 {
					join()
				}
			case 1:
				if down == 0 {
					m.Up = false
				}
			case 2, 3:
				for i := range w.v.Members {
					w.v.Members[i].Up = true
				}
			case 4:
				m.Draining = !m.Draining
			case 5:
				if staying := len(slices.DeleteFunc(slices.Clone(w.v.Members), func(m Member) bool { return m.Gone })); staying > 12 {
					m.Gone = true
				}
			}
			for range r.IntN(6) {
				w.round(r, false)
			}
		}
		// For some seeds, one member stays down at the end.
		for i := range w.v.Members {
			w.v.Members[i].Up = seed%3 > 0 || i != 3
			w.v.Members[i].Draining = seed%4 == 0 && i == 5
		}
		rounds := 0
		for w.round(r, true) > 0 {
			if rounds++; rounds > 100 {
				t.Fatalf("seed %d: never settles: %v", seed, Next(w.v))
			}
		}
		worst = max(worst, rounds)
		for _, s := range w.v.Shards {
			if !slices.Equal(s.Voters, s.Want) && seed%3 > 0 {
				t.Fatalf("seed %d: %+v", seed, s)
			}
			for _, m := range w.v.Members {
				if follows := slices.Contains(s.Learners, m.ID) || slices.Contains(s.Voters, m.ID); s.ID == 0 && m.Up && !m.Gone && !follows {
					t.Errorf("seed %d: %s does not follow the registry: %+v", seed, m.ID, s)
				}
			}
		}
		rep, lead := w.spreadOf(r)
		widest = max(widest, lead)
		if seed%3 > 0 && (rep > 1 || lead > 1) || rep > 1 {
			t.Errorf("seed %d: replicas differ by %d, leaders by %d", seed, rep, lead)
		}
	}
	t.Logf("at most %d rounds to settle; leaders differ by at most %d", worst, widest)
}
