package queue

import (
	"testing"
	"time"

	"github.com/assent-tx/assent/internal/core/dispatch"
	"github.com/assent-tx/assent/internal/node/rm"
	"github.com/assent-tx/assent/internal/test/support/bubble"
)

var outage = rm.Outage("not connected")

func TestStandbyTakesOverFromAnUnavailableInstance(t *testing.T) {
	withFleet(t, true, func(t *testing.T, f *fleet, q *Queue, prepare func(int, rm.Call) (rm.Result, string)) {
		expect := func(failures uint32, want string) {
			t.Helper()
			if _, called := prepare(1, rm.Call{Request: dispatch.Request{Failures: failures}}); called != want {
				t.Errorf("after %d failures: called %q, want %q", failures, called, want)
			}
		}
		f.results["a"] = outage
		expect(0, "a")
		expect(0, "b")
		if f := q.Failures("bank")["a"]; f.LastError != outage.Reason || f.LastCause != outage.Cause {
			t.Errorf("failure of a = %+v, want the reason %q", f, outage.Reason)
		}
		time.Sleep(2 * longestAvoidance)
		expect(1, "b") // even if the backoff was longer than the avoidance

		f.results["b"], f.results["c"] = outage, outage
		expect(1, "b")
		expect(1, "c")
		expect(1, "b") // when all are unavailable, retries visit each
		expect(2, "a")
		expect(2, "c")

		clear(f.results)
		time.Sleep(2 * longestAvoidance)
		expect(0, "a")
		if failures := q.Failures("bank"); len(failures) != 0 {
			t.Errorf("failures = %+v, want none: idle standbys would keep theirs forever", failures)
		}
	})
}

func TestValidationDoesNotEndAnOutage(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := &fleet{results: map[string]rm.Result{"do": outage, "validate": {Kind: rm.Executed}}}
		q, e := newQueue(t, Config{}, f), rm.Endpoint{MaxInFlight: 4, Exclusive: true}
		e.Instances = []rm.Instance{{Name: "a", Endpoint: rm.Endpoint{Actions: map[string]rm.Action{"": {DoURL: "do", ValidateURL: "validate"}}}}}
		ask(t, q, call(rm.Do), e)
		ask(t, q, call(rm.Validate), e)
		if _, failing := q.Failures("ledger")["a"]; !failing {
			t.Error("a validation cleared the failure of an unavailable instance")
		}
	})
}

// longestAvoidance is how long calls keep away from a failing instance at most; see flow.Health.Probe.
const longestAvoidance = 8 * time.Second
