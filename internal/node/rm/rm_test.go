package rm

import (
	"math"
	"testing"
	"time"

	"github.com/assent-tx/assent/internal/core/dispatch"
)

func TestTimeoutGrowsWithinLimits(t *testing.T) {
	e := Endpoint{
		PrepareTimeout: 3 * time.Second, FinishTimeout: 10 * time.Second,
		Actions: map[string]Action{"quick": {Timeout: time.Second}, "long": {Timeout: 4 * time.Minute}, "longest": {Timeout: time.Hour}},
	}
	for _, c := range []struct {
		call Call
		want time.Duration
	}{
		{Call{Phase: Prepare}, 3 * time.Second},
		{Call{Phase: Execute, Request: dispatch.Request{Timeouts: 1}}, 6 * time.Second},
		{Call{Phase: Commit, Request: dispatch.Request{Timeouts: 9}}, 40 * time.Second},
		{Call{Phase: Do, Request: dispatch.Request{Action: "quick", Timeouts: 2}}, 4 * time.Second},
		{Call{Phase: Undo, Request: dispatch.Request{Action: "quick", Timeouts: math.MaxUint32}}, 8 * time.Second},
		{Call{Phase: Do, Request: dispatch.Request{Action: "long", Timeouts: 2}}, 10 * time.Minute},
		{Call{Phase: Do, Request: dispatch.Request{Action: "longest", Timeouts: 2}}, time.Hour},
	} {
		if got := e.Timeout(&c.call); got != c.want {
			t.Errorf("%s %s after %d timeouts: %v, want %v", c.call.Phase, c.call.Action, c.call.Timeouts, got, c.want)
		}
	}
}

func TestListedTimesAreBounded(t *testing.T) {
	for _, ms := range [][2]int64{{math.MaxInt64, 0}, {1, math.MaxInt64}, {1, math.MinInt64}, {0, 1}} {
		var l Listing
		if err := l.Add("019ab685-0800-7000-8000-000000000000", 1, "", ms[0], ms[1], false, ""); err != nil {
			t.Fatal(err)
		}
		if since := l.Branches[0].Since; since.Unix() < 0 || since.After(time.Now()) {
			t.Errorf("since_ms %d, age_ms %d: %v", ms[0], ms[1], since)
		}
	}
}
