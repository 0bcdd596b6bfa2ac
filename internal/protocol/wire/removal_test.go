package wire

import (
	"strconv"
	"strings"
	"testing"
)

func TestForecastRemoval(t *testing.T) {
	states := map[rune]MemberState{'u': MemberUp, 'd': MemberDown, 'l': MemberUp}
	for _, c := range []struct {
		nodes            string // the first is removed
		replicas, voters int
		weakens          bool
		want             string
	}{
		{"uuuu", 3, 3, false, "each shard has 3 voters. The cluster then survives the failure of 1 voter."},
		{"duuuuu", 5, 5, false, "the failure of 2 voters."},
		{"uuuuu", 5, 5, true, "only 4 of 5 voters. The cluster then survives the failure of 1 voter."},
		{"uuu", 3, 3, true, "only 2 of 3 voters. The cluster then survives no failure: it stops if either"},
		{"uuu", 3, 1, true, "only 1 of 3 voters"},
		{"uu", 3, 2, true, "only 1 of 3 voters. The cluster then survives no failure: a shard stops"},
		{"uul", 3, 3, true, "only 1 of 3 voters"},
		{"uud", 3, 3, true, "nodes that are down: n2."},
		{"uu", 1, 1, false, "each shard has 1 voter."},
		{"u", 3, 1, true, "cannot be removed"},
	} {
		cluster := Cluster{Replicas: c.replicas, Shards: []ShardReplicas{{Voters: make([]string, c.voters)}}}
		for i, state := range c.nodes {
			name := "n" + strconv.Itoa(i)
			cluster.Members = append(cluster.Members, Member{ID: name, Name: name, State: states[state], Leaving: state == 'l'})
		}
		if got := cluster.ForecastRemoval("n0"); got.Weakens != c.weakens || !strings.Contains(got.Text, c.want) {
			t.Errorf("%+v: got %+v", c, got)
		}
	}
}

func TestForecastReplicas(t *testing.T) {
	for _, c := range []struct {
		nodes, voters, replicas int
		weakens                 bool
		want                    string
	}{
		{3, 3, 1, true, "The cluster then survives no failure"},
		{3, 3, 3, false, "The cluster then survives the failure of 1 voter."},
		{3, 3, 5, true, "Shards get only 3 of 5 voters. The cluster then survives the failure of 1 voter. Add 2 nodes for the rest."},
		{4, 3, 5, true, "Shards get only 3 of 5 voters."},
		{5, 3, 5, false, "The cluster then survives the failure of 2 voters."},
		{1, 1, 1, false, "The cluster then survives no failure"},
	} {
		cluster := Cluster{Replicas: 3, Shards: []ShardReplicas{{Voters: make([]string, c.voters)}}}
		for i := range c.nodes {
			cluster.Members = append(cluster.Members, Member{ID: strconv.Itoa(i), State: MemberUp})
		}
		if got := cluster.ForecastReplicas(c.replicas); got.Weakens != c.weakens || !strings.HasPrefix(got.Text, c.want) {
			t.Errorf("%+v: got %+v", c, got)
		}
	}
}
