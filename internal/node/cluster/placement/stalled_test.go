package placement

import "testing"

func TestRemovalStalls(t *testing.T) {
	for _, c := range []struct {
		what, members, shard string
		want                 bool
	}{
		{"the removal has just begun", "a b! c-", "a b c | | a b | a | a b c", false},
		{"the others have no quorum", "a b! c-", "a b c | | a b | a | a c", true},
		{"the others have a quorum", "a b!- c", "a b c | | a c | a | a c", false},
		{"the only spare is down", "a b! c d-", "a b c | d | a b c | a | a b c", true},
		{"the only spare is drained", "a b! c d~", "a b c | d | a b c d | a | a b c", true},
		{"a spare is catching up", "a b! c- d", "a b c | d | a b | a | a c d", false},
		{"no other voter may lead", "a~ b! c~", "a b c | | a b c | b | a c", true},
		{"the member has no vote", "a b! c- d", "a c d | b | a b d | a | a c d", false},
	} {
		v := View{Members: members(c.members), Shards: []Shard{shard(0, c.shard)}, Replicas: 3}
		if got := RemovalStalls(v, "b"); got != c.want {
			t.Errorf("%s: stalls = %t, want %t", c.what, got, c.want)
		}
	}
}
