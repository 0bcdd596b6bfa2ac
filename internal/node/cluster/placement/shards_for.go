package placement

import "slices"

// ShardsFor returns the shards in which a member should be a voter. The result includes assignments that Next proposes
// but that are not recorded yet. Otherwise a member that has just joined would seem to need no shards.
func ShardsFor(v View, member string) (shards []Shard) {
	planned := map[uint32][]string{}
	for _, step := range Next(v) {
		if place, ok := step.(Place); ok {
			planned[place.Shard] = place.Voters
		}
	}
	for _, s := range v.Shards {
		want, changes := planned[s.ID]
		if !changes {
			want = s.wants()
		}
		if slices.Contains(want, member) {
			shards = append(shards, s)
		}
	}
	return shards
}
