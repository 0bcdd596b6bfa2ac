package wire

import (
	"strings"
	"testing"
	"time"
)

// shardWith returns a shard's report from a timeline with one character a second: c has the given number of conflicts,
// v the given number of verdicts, b both, and a dot neither.
func shardWith(timeline string, conflicts, verdicts int) ShardServiceStatus {
	var part ShardServiceStatus
	c := &part.Health.Recent.Conflicts
	for _, second := range timeline {
		c.ConflictSeconds <<= 1
		c.VerdictSeconds <<= 1
		if second == 'c' || second == 'b' {
			c.Branches += conflicts
			c.ConflictSeconds |= 1
			c.Latest = time.Unix(1000, 0)
		}
		if second == 'v' || second == 'b' {
			c.Verdicts += verdicts
			c.VerdictSeconds |= 1
		}
	}
	return part
}

func TestOnlyConflictsWithoutAWinnerStall(t *testing.T) {
	type shards = []ShardServiceStatus
	repeat := strings.Repeat
	oneBranch := shardWith(repeat("c", 30), 0, 0)
	oneBranch.Health.Recent.Conflicts.Branches = 1
	for name, c := range map[string]struct {
		parts    shards
		stalling bool
	}{
		"a lock timeout every second":          {shards{shardWith(repeat("c", 10), 1, 0)}, true},
		"a lock timeout every five seconds":    {shards{shardWith(repeat("c....", 12), 1, 0)}, true},
		"a livelock with a rare commit":        {shards{shardWith(repeat("cccccccccv", 6), 1, 1)}, true},
		"a livelock across shards":             {shards{shardWith(repeat("c.", 5), 1, 0), shardWith(repeat(".c", 5), 1, 0)}, true},
		"an older leader reports nothing":      {shards{shardWith(repeat("c", 10), 1, 0), {Open: 3}}, true},
		"a burst of nine seconds":              {shards{shardWith(repeat("c", 9), 500, 0)}, false},
		"the same burst at two shards":         {shards{shardWith(repeat("c", 9), 5, 0), shardWith(repeat("c", 9), 5, 0)}, false},
		"a hot row with optimistic retries":    {shards{shardWith(repeat("b", 60), 630, 10)}, false},
		"its winners are at another shard":     {shards{shardWith(repeat("c", 60), 20, 0), shardWith(repeat("v", 60), 0, 1)}, false},
		"each winner votes in the next second": {shards{shardWith(repeat("cv..", 15), 20, 1)}, false},
		"each winner voted a second before":    {shards{shardWith(repeat("vc..", 15), 20, 1)}, false},
		"reservations wait, and then succeed":  {shards{shardWith(repeat("c", 20)+"..v", 3, 60)}, false},
		"one branch keeps being retried":       {shards{oneBranch}, false},
		"the service has recovered":            {shards{shardWith(repeat("c", 30)+"v", 1, 30)}, false},
	} {
		var s Service
		if s.Add(c.parts); s.Health.Recent.Conflicts.Stalling() != c.stalling {
			t.Errorf("%s: %+v, want stalling = %t", name, s.Health.Recent.Conflicts, c.stalling)
		}
	}
}

func TestConflictsOfAnEarlierRegistrationAreIgnored(t *testing.T) {
	part := shardWith(strings.Repeat("c", 10), 1, 0)
	s := Service{Registered: part.Health.Recent.Conflicts.Latest.Add(time.Second)}
	if s.Add([]ShardServiceStatus{part}); s.Health.Recent.Conflicts != (Conflicts{}) {
		t.Errorf("conflicts = %+v", s.Health.Recent.Conflicts)
	}
}
