package wire

import (
	"testing"
	"time"
)

func TestBranchLimitStallsAcrossShards(t *testing.T) {
	at := func(second int) time.Time { return time.Unix(int64(1000+second), 0) }
	rejected := func(first, last int) BranchLimit {
		return BranchLimit{FirstRejected: at(first), LastRejected: at(last)}
	}
	for name, c := range map[string]struct {
		shards []BranchLimit
		stalls bool
	}{
		"never at the limit":           {[]BranchLimit{{Opened: at(0)}}, false},
		"a burst":                      {[]BranchLimit{rejected(0, 4)}, false},
		"a stall":                      {[]BranchLimit{{}, rejected(0, 3), rejected(2, 5)}, true},
		"another shard opens branches": {[]BranchLimit{rejected(0, 60), {Opened: at(59)}}, false},
		"it has stopped doing so":      {[]BranchLimit{rejected(0, 60), {Opened: at(55)}}, true},
		"nine give up":                 {[]BranchLimit{{GaveUp: 5}, {GaveUp: 4}}, false},
		"ten give up":                  {[]BranchLimit{{GaveUp: 5}, {GaveUp: 5, Opened: at(0)}}, true},
	} {
		var parts []ShardServiceStatus
		for _, l := range c.shards {
			parts = append(parts, ShardServiceStatus{Health: ServiceHealth{BranchLimit: l}})
		}
		var s Service
		if s.Add(parts); s.Health.BranchLimit.Stalls() != c.stalls {
			t.Errorf("%s: %+v, want a stall: %t", name, s.Health.BranchLimit, c.stalls)
		}
	}
}
