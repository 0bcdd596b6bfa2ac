package placement

import (
	"slices"
	"testing"
)

func TestUnfitMembersLeadOnlyAsALastResort(t *testing.T) {
	all := []string{"a", "b", "c"}
	for name, c := range map[string]struct {
		shards   uint32
		unfit    []string
		draining bool
		want     []Step
	}{
		"an unfit leader hands over":      {1, []string{"a", "b"}, false, []Step{Transfer{0, "c"}}},
		"all members are unfit":           {1, all, false, nil},
		"balancing waits for fit members": {3, []string{"b", "c"}, false, nil},
		"a drain does not wait":           {1, all, true, []Step{Transfer{0, "b"}}},
	} {
		v := View{Replicas: 3, Members: []Member{{ID: "a", Up: true, Draining: c.draining}, {ID: "b", Up: true}, {ID: "c", Up: true}}}
		for id := range c.shards {
			v.Shards = append(v.Shards, Shard{ID: id, Voters: all, CaughtUp: all, Want: all, Leader: "a", Unfit: c.unfit})
		}
		if got := Next(v); !slices.Equal(got, c.want) {
			t.Errorf("%s: got the steps %+v, want %+v", name, got, c.want)
		}
	}
}
