package wire

import "testing"

func TestStopWarning(t *testing.T) {
	c := Cluster{Members: []Member{
		{ID: "1", Name: "n1", State: MemberUp},
		{ID: "2", Name: "n2", State: MemberUp},
		{ID: "3", Name: "n3", State: MemberUp},
		{ID: "4", Name: "n4", State: MemberUp},
	}}
	check := func(member, want string, voters ...[]string) {
		t.Helper()
		c.Shards = nil
		for _, v := range voters {
			c.Shards = append(c.Shards, ShardReplicas{Voters: v})
		}
		if got := c.StopWarning(member); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
	with3, with4 := []string{"1", "2", "3"}, []string{"1", "2", "4"}
	check("2", "", with3, with4)
	check("2", "The quorum needs n2, because there are too few voters. Stopping n2 now stops the cluster, even after a drain.", []string{"1", "2"})
	c.Members[2].Draining = true
	check("2", "n3 is drained too. Stopping n2 as well as n3 stops 1 of 2 shards.", with3, with4)
	check("4", "", with3, with4)
	c.Members[2].Draining, c.Members[2].Leaving = false, true
	check("2", "n3 is being removed. Stopping n2 as well as n3 stops the cluster.", with3)
	c.Members[2].State = MemberDown
	check("2", "The quorum needs n2, because n3 is down. Stopping n2 now stops 1 of 2 shards, even after a drain.", with3, with4)
	check("3", "", with3, with4)
	check("4", "", with3, with4)
}
