package placement

import (
	"strings"
	"testing"
)

func TestRemovalObstacles(t *testing.T) {
	for _, c := range []struct{ what, members, shard, want string }{
		{"the removal has just begun", "a b! c-", "a b c | | a b | a | a b c", ""},
		{"the others have no quorum", "a b! c-", "a b c | | a b | a | a c", "c"},
		{"the others have a quorum", "a b!- c", "a b c | | a c | a | a c", ""},
		{"the only spare is down", "a b! c d-", "a b c | d | a b c | a | a b c", "d"},
		{"the only spare is drained", "a b! c d~", "a b c | d | a b c d | a | a b c", "d"},
		{"a drained voter is no spare", "a b! c~ d-", "a b c | d | a b c | a | a b c", "d"},
		{"either spare would do", "a b! c d- e~", "a b c | d e | a b c e | a | a b c", "d e"},
		{"a spare is catching up", "a b! c- d", "a b c | d | a b | a | a c d", ""},
		{"no other voter may lead", "a~ b! c~", "a b c | | a b c | b | a c", "a c"},
		{"one spare is not enough", "a! b! c d- e-", "a b c | d e | a b c | c | a b c", "d e"},
		{"the member has no vote", "a b! c- d", "a c d | b | a b d | a | a c d", ""},
	} {
		v := View{Members: members(c.members), Shards: []Shard{shard(0, c.shard)}, Replicas: 3}
		var ids []string
		for _, m := range RemovalObstacles(v, "b") {
			ids = append(ids, m.ID)
		}
		if got := strings.Join(ids, " "); got != c.want {
			t.Errorf("%s: obstacles = %q, want %q", c.what, got, c.want)
		}
	}
}
