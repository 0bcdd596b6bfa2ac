package queue

import (
	"maps"
	"sync"
	"testing"
	"time"

	"github.com/assent-tx/assent/internal/core/dispatch"
	"github.com/assent-tx/assent/internal/node/rm"
	"github.com/assent-tx/assent/internal/protocol/txnid"
	"github.com/assent-tx/assent/internal/test/support/bubble"
)

// regions is a fleet in which some instances take a while. The instances c and d are in the node's zone.
type regions struct {
	fleet
	q      *Queue
	end    rm.Endpoint
	delays map[string]time.Duration
	sent   int
}

func (f *regions) Send(a *Attempt, c *rm.Call, e *rm.Endpoint) (rm.Result, bool) {
	time.Sleep(f.delays[e.URL(c)])
	return f.fleet.Send(a, c, e)
}

func inRegions(t *testing.T, nodeZone string, test func(*testing.T, *regions)) {
	bubble.Test(t, func(t *testing.T) {
		f := &regions{fleet: fleet{results: map[string]rm.Result{}}, end: rm.Endpoint{MaxInFlight: 64, PrepareTimeout: time.Minute}}
		f.q = New(Config{Zone: nodeZone}, f)
		defer f.q.Close()
		for _, in := range [][2]string{{"a", "far"}, {"b", ""}, {"c", "home"}, {"d", "home"}} {
			f.end.Instances = append(f.end.Instances, rm.Instance{Name: in[0], Zone: in[1], Endpoint: rm.Endpoint{PrepareURL: in[0]}})
		}
		test(t, f)
	})
}

// prepare sends n calls like c, one at each interval, and counts them by the instance that responded.
func (f *regions) prepare(n int, interval time.Duration, c rm.Call) map[string]int {
	var mu sync.Mutex
	var calls sync.WaitGroup
	counts := map[string]int{}
	for range n {
		call := c
		call.Phase, call.Service, call.Txn = rm.Prepare, "bank", txnid.New(1, [10]byte{8: byte(f.sent >> 8), 9: byte(f.sent)})
		f.sent++
		calls.Add(1)
		f.q.Call(&call, f.end, func(r rm.Result) {
			defer calls.Done()
			mu.Lock()
			defer mu.Unlock()
			counts[r.Instance]++
		})
		time.Sleep(interval)
	}
	calls.Wait()
	return counts
}

func (f *regions) expect(t *testing.T, when string, c rm.Call, want map[string]int) {
	t.Helper()
	if got := f.prepare(12, time.Millisecond, c); !maps.Equal(got, want) {
		t.Errorf("%s: calls went to %v, want %v", when, got, want)
	}
}

func TestCallsStayInTheZoneWhileAnInstanceThereIsHealthy(t *testing.T) {
	inRegions(t, " Home", func(t *testing.T, f *regions) {
		f.expect(t, "all are healthy", rm.Call{}, map[string]int{"c": 6, "d": 6})
		f.results["c"] = unreachable
		f.expect(t, "one is down", rm.Call{}, map[string]int{"d": 12})
		f.expect(t, "a retry", rm.Call{Request: dispatch.Request{Failures: 1}}, map[string]int{"d": 12})
		f.results["d"] = unreachable
		f.expect(t, "both are down", rm.Call{}, map[string]int{"a": 6, "b": 6})
		clear(f.results)
		time.Sleep(longestAvoidance)
		f.expect(t, "both are back", rm.Call{}, map[string]int{"c": 6, "d": 6})
	})
}

func TestCallsAreSpreadWithoutANearInstance(t *testing.T) {
	for _, nodeZone := range []string{"", "elsewhere"} {
		inRegions(t, nodeZone, func(t *testing.T, f *regions) {
			f.expect(t, "zone "+nodeZone, rm.Call{}, map[string]int{"a": 3, "b": 3, "c": 3, "d": 3})
		})
	}
}

func TestZoneYieldsToWhatACallNeeds(t *testing.T) {
	inRegions(t, "home", func(t *testing.T, f *regions) {
		f.expect(t, "a far instance holds the branch", rm.Call{Request: dispatch.Request{Instance: "a"}}, map[string]int{"a": 12})
		f.expect(t, "only one has the operation", rm.Call{Only: []string{"b"}}, map[string]int{"b": 12})
		f.expect(t, "the call has failed twice", rm.Call{Request: dispatch.Request{Failures: 2}}, map[string]int{"a": 6, "b": 6})
		f.results = map[string]rm.Result{"b": notHeldHere, "c": notHeldHere, "d": notHeldHere}
		f.expect(t, "the holder is unknown", rm.Call{}, map[string]int{"a": 12})
		clear(f.results)
		f.end.Exclusive = true
		f.expect(t, "the service is exclusive", rm.Call{}, map[string]int{"a": 12})
	})
}

func TestCallsLeaveAZoneThatFallsBehind(t *testing.T) {
	inRegions(t, "home", func(t *testing.T, f *regions) {
		f.delays = map[string]time.Duration{"c": 50 * time.Millisecond, "d": 50 * time.Millisecond}
		if got := f.prepare(500, time.Millisecond, rm.Call{}); got["c"]+got["d"] != 500 {
			t.Errorf("calls went to %v, although the near instances are only busy", got)
		}
		f.delays = map[string]time.Duration{"c": 30 * time.Second}
		if got := f.prepare(500, 20*time.Millisecond, rm.Call{}); got["c"] > 20 || got["c"]+got["d"] != 500 {
			t.Errorf("calls went to %v while c was hanging, want nearly all at d", got)
		}
		f.end.Instances = f.end.Instances[:3]
		if got := f.prepare(100, 20*time.Millisecond, rm.Call{}); got["a"]+got["b"] < 70 {
			t.Errorf("calls went to %v while the only near instance was hanging, want most at the others", got)
		}
	})
}
