package wire

import (
	"testing"
	"time"
)

func TestRecentCallsOfAllShardsAreMerged(t *testing.T) {
	registered := time.Unix(1000, 0)
	failed := func(n int, after time.Duration, why string) Use {
		return Use{Health: ServiceHealth{Recent: RecentCalls{FailedPrepares: n, PrepareFailed: registered.Add(after), PrepareError: why}}}
	}
	voted := Use{Health: ServiceHealth{Recent: RecentCalls{HandledPrepares: 1}}}
	for name, c := range map[string]struct {
		parts   []Use
		failing bool
	}{
		"two shards reach ten together":   {[]Use{failed(4, 2, "latest"), failed(6, 1, "earlier")}, true},
		"an older leader reports nothing": {[]Use{failed(10, 1, "latest"), {Open: 3}}, true},
		"another shard got a vote":        {[]Use{failed(10, 1, "latest"), voted}, false},
		"some predate the registration":   {[]Use{failed(1, 1, "latest"), failed(10, -1, "earlier")}, false},
	} {
		s := Service{Registered: registered}
		if s.Add(c.parts); s.Health.Recent.PreparesFailing() != c.failing || s.Health.Recent.PrepareError != "latest" {
			t.Errorf("%s: %+v, want failing = %t and the latest error", name, s.Health.Recent, c.failing)
		}
	}
}
