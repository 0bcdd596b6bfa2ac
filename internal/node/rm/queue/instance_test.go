package queue

import (
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/assent-tx/assent/internal/core/dispatch"
	"github.com/assent-tx/assent/internal/node/rm"
	"github.com/assent-tx/assent/internal/protocol/txnid"
	"github.com/assent-tx/assent/internal/test/support/bubble"
)

// fleet is a transport whose instances respond as scripted. An instance without a script votes yes.
type fleet struct {
	mu      sync.Mutex
	results map[string]rm.Result
	called  []string
}

func (f *fleet) Send(_ *Attempt, c *rm.Call, e *rm.Endpoint) (rm.Result, bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.called = append(f.called, e.URL(c))
	if r, scripted := f.results[e.URL(c)]; scripted {
		return r, true
	}
	return rm.Result{Kind: rm.Yes}, true
}

func (*fleet) Close() {}

var (
	unreachable = rm.Result{Reason: "connection refused", Undelivered: true}
	unavailable = rm.Result{Reason: "status 503"}
	notHeldHere = rm.Result{Kind: rm.No, Reason: rm.ExecutionLost}
)

// withFleet runs a test against the instances a, b and c. prepare returns a call's result and the instances
// that it was sent to. The number selects the transaction.
func withFleet(t *testing.T, exclusive bool, test func(*testing.T, *fleet, *Queue, func(int, rm.Call) (rm.Result, string))) {
	bubble.Test(t, func(t *testing.T) {
		f := &fleet{results: map[string]rm.Result{}}
		q := New(Config{}, f)
		defer q.Close()
		e := rm.Endpoint{MaxInFlight: 4, PrepareTimeout: time.Second, Exclusive: exclusive}
		for _, name := range []string{"a", "b", "c"} {
			e.Instances = append(e.Instances, rm.Instance{Name: name, Endpoint: rm.Endpoint{PrepareURL: name, PrepareTimeout: time.Second}})
		}
		test(t, f, q, func(n int, c rm.Call) (rm.Result, string) {
			c.Phase, c.Service, c.Txn, f.called = rm.Prepare, "bank", txnid.New(1, [10]byte{9: byte(n)}), nil
			done := make(chan rm.Result)
			q.Call(&c, e, func(r rm.Result) { done <- r })
			return <-done, strings.Join(f.called, "")
		})
	})
}

func TestCallsAreSpreadOverHealthyInstances(t *testing.T) {
	withFleet(t, false, func(t *testing.T, f *fleet, q *Queue, prepare func(int, rm.Call) (rm.Result, string)) {
		count := func(instance string) (calls int) {
			t.Helper()
			for n := range 30 {
				r, called := prepare(n, rm.Call{})
				if calls += strings.Count(called, instance); r.Kind != rm.Yes || !strings.HasSuffix(called, r.Instance) {
					t.Errorf("call %d went to %s: %+v", n, called, r)
				}
			}
			return calls
		}
		if calls := count("b"); calls != 10 {
			t.Errorf("b got %d of 30 calls", calls)
		}
		f.results["b"] = unreachable
		if calls := count("b"); calls != 1 || q.Failures("bank")["b"].LastError != unreachable.Reason {
			t.Errorf("b got %d calls while it was down, and the failures are %v", calls, q.Failures("bank"))
		}
		delete(f.results, "b")
		time.Sleep(longestAvoidance)
		if calls := count("b"); calls != 10 || len(q.Failures("bank")) > 0 {
			t.Errorf("b got %d calls after its return, and the failures are %v", calls, q.Failures("bank"))
		}
	})
}

func TestCallIsUndeliveredOnlyIfNoInstanceReceivedIt(t *testing.T) {
	withFleet(t, false, func(t *testing.T, f *fleet, _ *Queue, prepare func(int, rm.Call) (rm.Result, string)) {
		f.results = map[string]rm.Result{"a": unreachable, "b": unreachable, "c": unreachable}
		if r, called := prepare(0, rm.Call{}); !r.Undelivered || len(called) != 3 {
			t.Errorf("result = %+v from %s, want undelivered after all three instances", r, called)
		}
		f.results["b"] = unavailable
		for n := range 3 {
			if r, called := prepare(n, rm.Call{}); r.Undelivered || !strings.HasSuffix(called, "b") {
				t.Errorf("result = %+v from %s, want delivery to b", r, called)
			}
		}
	})
}

func TestCallsGoToTheInstanceThatHoldsTheBranch(t *testing.T) {
	withFleet(t, false, func(t *testing.T, f *fleet, _ *Queue, prepare func(int, rm.Call) (rm.Result, string)) {
		f.results = map[string]rm.Result{"a": notHeldHere, "b": notHeldHere}
		for n := range 3 {
			if _, called := prepare(n, rm.Call{Request: dispatch.Request{Instance: "c"}}); called != "c" {
				t.Errorf("the holder is known, but %s were called", called)
			}
			if r, called := prepare(n, rm.Call{}); r.Kind != rm.Yes || r.Instance != "c" {
				t.Errorf("a new leader got %+v from %s", r, called)
			}
		}
		if r, called := prepare(0, rm.Call{Request: dispatch.Request{Instance: "a"}}); !r.Lost() || called != "a" {
			t.Errorf("the holder has lost the branch: %+v from %s", r, called)
		}
		f.results["c"] = unreachable
		if r, called := prepare(0, rm.Call{Request: dispatch.Request{Instance: "c"}}); !r.Lost() || r.Undelivered || len(called) != 3 {
			t.Errorf("the holder is gone: %+v from %s", r, called)
		}
	})
}

func TestRetriesVisitEveryInstance(t *testing.T) {
	withFleet(t, false, func(t *testing.T, f *fleet, _ *Queue, prepare func(int, rm.Call) (rm.Result, string)) {
		f.results = map[string]rm.Result{"a": unavailable, "b": unavailable, "c": unavailable}
		var visited []string
		for failures := range uint32(3) {
			_, called := prepare(0, rm.Call{Request: dispatch.Request{Failures: failures}})
			visited = append(visited, called)
		}
		if slices.Sort(visited); !slices.Equal(visited, []string{"a", "b", "c"}) {
			t.Errorf("visited %q", visited)
		}
	})
}

func TestCallsGoOnlyToInstancesThatDeclareThem(t *testing.T) {
	withFleet(t, false, func(t *testing.T, f *fleet, _ *Queue, prepare func(int, rm.Call) (rm.Result, string)) {
		f.results["b"] = unreachable
		if r, called := prepare(0, rm.Call{Only: []string{"b"}}); !r.Undelivered || called != "b" {
			t.Errorf("result = %+v from %s, want undelivered after b alone", r, called)
		}
	})
}

func TestExclusiveServiceUsesOneInstance(t *testing.T) {
	withFleet(t, true, func(t *testing.T, f *fleet, _ *Queue, prepare func(int, rm.Call) (rm.Result, string)) {
		var calls []string
		for n, result := range []rm.Result{{Kind: rm.Yes}, unavailable, unavailable, unreachable, unreachable} {
			f.results["a"] = result
			_, called := prepare(n, rm.Call{Request: dispatch.Request{Failures: uint32(n)}})
			calls = append(calls, called)
		}
		if !slices.Equal(calls, []string{"a", "a", "a", "ab", "b"}) {
			t.Errorf("called %q", calls)
		}
	})
}

// An agent that cannot reach its broker still responds to a listing.
func TestListingOfAnActionServiceLeavesItsHealthAlone(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		q := New(Config{}, &fleet{results: map[string]rm.Result{"do": {Unavailable: true}}})
		defer q.Close()
		actions := map[string]rm.Action{"send": {DoURL: "do", Timeout: time.Second}}
		e := rm.Endpoint{MaxInFlight: 4, Exclusive: true, InDoubtURL: "list", Actions: actions}
		e.Instances = []rm.Instance{{Name: "a", Endpoint: e}}
		for _, phase := range []rm.Phase{rm.Do, rm.List} {
			done := make(chan rm.Result)
			q.Call(&rm.Call{Phase: phase, Request: dispatch.Request{Service: "events", Action: "send"}}, e, func(r rm.Result) { done <- r })
			<-done
			if len(q.Failures("events")) != 1 {
				t.Errorf("the instance is healthy after the phase %s", phase)
			}
		}
	})
}
