//go:build integration

package placement

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"
)

// The first letter of an id remains the true zone. Some zones get new names, one node at a time.
func TestRenamingZonesCrowdsNoShard(t *testing.T) {
	for seed := range uint64(100) {
		r := rand.New(rand.NewPCG(seed, 5))
		var names []string
		for _, zone := range "abc" {
			for i := range 1 + r.IntN(3) {
				names = append(names, fmt.Sprintf("%c%d", zone, i))
			}
		}
		w := &world{t: t, v: View{Members: zoned(strings.Join(names, " "), ""), Replicas: 3 + 2*r.IntN(2)}}
		for i, voters := range InitialVoters(w.v.Members, 12, w.v.Replicas) {
			w.v.Shards = append(w.v.Shards, Shard{ID: uint32(i), Voters: voters, Want: voters})
		}
		renamed := []string{"a", "ab", "abc"}[r.IntN(3)]
		for _, i := range r.Perm(len(names)) {
			if m := &w.v.Members[i]; strings.Contains(renamed, m.Zone) {
				m.changeZone("new-" + m.Zone)
			}
			for range 10 {
				w.safeRound(r)
			}
		}
	}
}
