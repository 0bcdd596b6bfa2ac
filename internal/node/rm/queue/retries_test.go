package queue

import (
	"context"
	"fmt"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/assent-tx/assent/internal/core/dispatch"
	"github.com/assent-tx/assent/internal/node/rm"
	"github.com/assent-tx/assent/internal/test/support/bubble"
)

const blockedBranch = 100 // calls for this branch and higher ones fail after blockedFor

const blockedFor = 2 * time.Second

// withBlockedBranches returns a queue, and the number of calls for blocked branches that are in flight.
func withBlockedBranches(t *testing.T) (*Queue, *atomic.Int32) {
	var blocked atomic.Int32
	return newQueue(t, Config{}, answering(func(ctx context.Context, c *rm.Call, _ *rm.Endpoint) rm.Result {
		if c.Branch < blockedBranch {
			return well(c)
		}
		blocked.Add(1)
		defer blocked.Add(-1)
		select {
		case <-time.After(blockedFor):
		case <-ctx.Done():
		}
		return rm.Result{Reason: "status 503"}
	})), &blocked
}

func withSlots(n int) rm.Endpoint {
	e := at("x")
	e.MaxInFlight, e.PrepareTimeout, e.Actions = n, time.Hour, map[string]rm.Action{"": {Timeout: time.Hour}}
	return e
}

// flood makes 150 calls like c for blocked branches, from six shards.
func flood(q *Queue, e rm.Endpoint, c rm.Call) {
	for i := range uint32(150) {
		own := c
		own.Service, own.Txn, own.Branch, own.Shard = "ledger", call(c.Phase).Txn, blockedBranch+150*uint32(c.Phase)+i, i%6
		q.Call(&own, e, func(rm.Result) {})
	}
}

func TestBlockedRetriesLeaveRoomForFirstAttempts(t *testing.T) {
	for _, phases := range [][2]rm.Phase{{rm.Prepare, rm.Rollback}, {rm.Execute, rm.Commit}, {rm.Do, rm.Undo}} {
		for name, retry := range map[string]rm.Call{"failed": {
			Request: dispatch.Request{Failures: 1},
		}, "timed out": {Request: dispatch.Request{Failures: 1, Timeouts: 1}}, "inherited": {Request: dispatch.Request{Inherited: true}}} {
			t.Run(fmt.Sprint(phases, " ", name), func(t *testing.T) {
				bubble.Test(t, func(t *testing.T) {
					q, blocked := withBlockedBranches(t)
					e := withSlots(128)
					for _, retry.Phase = range phases {
						flood(q, e, retry)
					}
					for range 3 {
						synctest.Wait()
						if n := blocked.Load(); n != 32 {
							t.Errorf("%d retries are in flight, want 16 of each phase", n)
						}
						for _, phase := range phases {
							began := time.Now() // the bubble's clock advances only if the call has to wait
							if r := ask(t, q, call(phase), e); r.Kind == rm.Indefinite || time.Since(began) > 0 {
								t.Errorf("a first %s returned %s after %s, want a response without waiting", phase, r.Kind, time.Since(began))
							}
						}
						time.Sleep(blockedFor)
					}
				})
			})
		}
	}
}

func TestRetriesAndFirstAttemptsShareFewSlots(t *testing.T) {
	for slots := 1; slots <= 8; slots++ {
		for _, c := range []struct{ flood, other rm.Call }{
			{rm.Call{Phase: rm.Rollback, Request: dispatch.Request{Failures: 1}}, rm.Call{Phase: rm.Prepare}},
			{rm.Call{Phase: rm.Rollback, Request: dispatch.Request{Failures: 1}}, rm.Call{
				Phase: rm.Prepare, Request: dispatch.Request{Failures: 1},
			}},
			{rm.Call{Phase: rm.Prepare, Request: dispatch.Request{Failures: 1}}, rm.Call{Phase: rm.Prepare}},
			{rm.Call{Phase: rm.Prepare}, rm.Call{Phase: rm.Prepare, Request: dispatch.Request{Failures: 1}}},
			{rm.Call{Phase: rm.Prepare}, rm.Call{Phase: rm.Commit, Request: dispatch.Request{Failures: 1}}},
		} {
			bubble.Test(t, func(t *testing.T) {
				q, _ := withBlockedBranches(t)
				flood(q, withSlots(slots), c.flood)
				other, began := call(c.other.Phase), time.Now()
				other.Failures = c.other.Failures
				if r := ask(t, q, other, withSlots(slots)); r.Kind == rm.Indefinite || time.Since(began) > 2*blockedFor {
					t.Errorf("%d slots: %s after %d failures returned %s after %s, want a response within two turns", slots, other.Phase, other.Failures, r.Kind, time.Since(began))
				}
			})
		}
	}
}

func TestShareOfRetriesFollowsTheirSuccess(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		var inFlight atomic.Int32
		var failing atomic.Bool
		q := newQueue(t, Config{}, answering(func(_ context.Context, c *rm.Call, _ *rm.Endpoint) rm.Result {
			inFlight.Add(1)
			defer inFlight.Add(-1)
			if time.Sleep(time.Second); failing.Load() {
				return rm.Result{Reason: "status 503"}
			}
			return well(c)
		}))
		for range 10 {
			flood(q, withSlots(128), rm.Call{Phase: rm.Commit, Request: dispatch.Request{Inherited: true}})
		}
		for _, want := range []int32{64, 16} {
			time.Sleep(5 * time.Second)
			synctest.Wait()
			if n := inFlight.Load(); n != want {
				t.Errorf("failing = %t: %d retries are in flight, want %d", failing.Load(), n, want)
			}
			failing.Store(true)
		}
	})
}

func TestFreshRetryOvertakesBlockedOnes(t *testing.T) {
	for _, blocked := range []rm.Call{{Phase: rm.Rollback, Request: dispatch.Request{Failures: 5}}, {
		Phase: rm.Rollback, Request: dispatch.Request{Inherited: true},
	}} {
		bubble.Test(t, func(t *testing.T) {
			q, _ := withBlockedBranches(t)
			flood(q, withSlots(128), blocked)
			commit, began := call(rm.Commit), time.Now()
			commit.Failures = 1
			if r := ask(t, q, commit, withSlots(128)); r.Kind != rm.Done || time.Since(began) > blockedFor {
				t.Errorf("a retried commit returned %s after %s, want it to get one of the next slots", r.Kind, time.Since(began))
			}
		})
	}
}

func TestCallsThatTimedOutDoNotDelayOtherRetries(t *testing.T) {
	for _, phases := range [][2]rm.Phase{{rm.Rollback, rm.Commit}, {rm.Prepare, rm.Prepare}, {rm.Undo, rm.Undo}, {rm.Do, rm.Do}} {
		bubble.Test(t, func(t *testing.T) {
			q, _ := withBlockedBranches(t)
			flood(q, withSlots(64), rm.Call{Phase: phases[0], Request: dispatch.Request{Failures: 1, Timeouts: 1}})
			retry, began := call(phases[1]), time.Now()
			retry.Failures = 1
			if r := ask(t, q, retry, withSlots(64)); r.Kind == rm.Indefinite || time.Since(began) > 0 {
				t.Errorf("a retried %s returned %s after %s, want a response without waiting", retry.Phase, r.Kind, time.Since(began))
			}
		})
	}
}
