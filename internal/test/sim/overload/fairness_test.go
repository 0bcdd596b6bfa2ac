//go:build integration

package overload

import (
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/assent-tx/assent/internal/core/shard"
	"github.com/assent-tx/assent/internal/protocol/reason"
	"github.com/assent-tx/assent/internal/protocol/wire"
	"github.com/assent-tx/assent/internal/test/support/bubble"
)

// untilOverflow is how long 1.7 times the capacity takes to make transactions late, with some to spare. The queue is then
// too short to be set aside, so it rejects everything while it drains.
const untilOverflow = 21 * time.Second

func busyService() *service {
	return &service{workers: 8, maxInFlight: 16, work: 200 * ms, finish: 100 * ms}
}

func at(service, prefix string) operations {
	return func(n int) []wire.Operation { return []wire.Operation{op(service, fmt.Sprint(prefix, n))} }
}

func TestOtherWorkCommitsBesideAFlood(t *testing.T) {
	message := func(int) []wire.Operation { return []wire.Operation{action("stock", "send")} }
	hotKey := func(int) []wire.Operation { return []wire.Operation{op("stock", "hot")} }
	for _, c := range []struct {
		name         string
		flood, quiet client
	}{
		{"another service of the same transactions", submits(transfer), submits(at("bank", "q"))},
		{"another key of the same service", submits(hotKey), submits(at("stock", "q"))},
		{"another identity at the same service", submits(transfer).as("job"), submits(at("stock", "q")).as("shop")},
		{"a long timeout", submits(transfer), submitsWithin(time.Hour, at("stock", "q"))},
		{"a message", submits(saga("stock")), submits(message)},
	} {
		t.Run(c.name, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				w := newWorld(t, 1)
				w.register("bank", &service{})
				w.register("stock", busyService())
				flood, quiet := w.offer(c.flood, phase{30, 80}), w.offer(c.quiet, phase{30, 2})
				if flood.failures(0)[overloaded] == 0 || len(quiet.failures(0)) > 0 {
					t.Errorf("flood: %v\nquiet: %v", flood, quiet)
				}
			})
		})
	}
}

func TestJobDoesNotHoldBackOtherWorkAtItsService(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		w := newWorld(t, 1)
		w.register("stock", busyService())
		job := w.offer(submitsWithin(time.Hour, at("stock", "")), phase{2, 500})
		quiet := w.offer(submits(at("stock", "q")), phase{30, 5})
		if len(job.failures(0))+len(quiet.failures(0)) > 0 || quiet.slowest(0) > 2 {
			t.Errorf("job: %v\nquiet: %v", job, quiet)
		}
	})
}

func TestJobThatFloodsTheInsideOfAServiceDrains(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		w := newWorld(t, 1)
		w.register("stock", &service{workers: 4, work: 400 * ms})
		job := w.offer(submitsWithin(time.Hour, saga("stock")), phase{0.1, 6000})
		quiet := w.offer(submits(saga("stock")), phase{70, 2})
		t.Logf("job: %v\nquiet: %v", job, quiet)
		if job.rate(30, 60) < 6 || len(quiet.failures(30)) > 0 {
			t.Error("after 30 s, the service still works for callers that have left")
		}
	})
}

func TestWorkThatCanFinishIsNotRejected(t *testing.T) {
	message := func(int) []wire.Operation { return []wire.Operation{action("stock", "send")} }
	for _, c := range []struct {
		name    string
		service *service
		client  client
		phases  []phase
	}{
		{"messages that queue", busyService(), submits(message), []phase{{20, 100}}},
		{"a short spike", busyService(), submits(at("stock", "")), []phase{{5, 5}, {1, 90}, {10, 5}}},
		{"a slow service with many workers", &service{work: 2800 * ms, maxInFlight: 4096}, submitsWithin(4*time.Second, at("stock", "")), []phase{{10, 5}, {10, 100}}},
	} {
		t.Run(c.name, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				w := newWorld(t, 1)
				w.register("stock", c.service)
				if l := w.offer(c.client, c.phases...); len(l.failures(0)) > 0 {
					t.Error(l)
				}
			})
		})
	}
}

func TestServiceThatBecomesSlowIsNotTakenForOverloadedForLong(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		w := newWorld(t, 1)
		stock := w.register("stock", &service{work: 10 * ms, maxInFlight: 4096})
		l := w.offer(submits(at("stock", "")), phase{90, 40})
		time.Sleep(5 * time.Second)
		stock.change(func() { stock.work = 2 * time.Second })
		t.Log(l)
		if len(l.failures(30)) > 0 {
			t.Error("transactions still fail after 25 s")
		}
	})
}

func TestRetriesOfAcceptedWorkAreNotRejected(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		w := newWorld(t, 1)
		w.register("stock", busyService())
		byID := wire.Submission{ID: w.newID(), Operations: at("stock", "id")(0)}
		byKey := wire.Submission{IdempotencyKey: "order-1", Operations: at("stock", "key")(0)}
		for _, s := range []wire.Submission{byID, byKey} {
			if got := outcome(w.driver.Submit(t.Context(), s)); got != committed {
				t.Fatal(got)
			}
		}
		w.offer(submits(at("stock", "")), phase{30, 45})
		time.Sleep(untilOverflow) // the queue has overflowed, and accepts nothing while it drains
		for _, s := range []wire.Submission{byID, byKey} {
			if got, err := w.driver.Submit(t.Context(), s); err != nil || !got.Replayed {
				t.Errorf("retry: %+v, %v", got, err)
			}
		}

		byID.ID = w.newID()
		_, err := w.driver.Submit(t.Context(), byID)
		var rejected *reason.Error
		if !errors.As(err, &rejected) || rejected.Code != reason.Overloaded || rejected.Details["service"] != "stock" || rejected.RetryAfterMs == 0 {
			t.Fatalf("new work: %#v", err)
		}
		if got := outcome(w.driver.Transaction(t.Context(), byID.ID)); got != string(reason.NotFound) {
			t.Errorf("the rejected transaction is %s", got)
		}
	})
}

// ID_EXPIRED is what makes the driver look for the outcome in the history.
func TestForgottenIDIsNotTakenForNewWork(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		w := newWorld(t, 1, func(cfg *shard.Config) { cfg.RetentionMs = 1000 })
		w.register("stock", busyService())
		s := wire.Submission{Operations: at("stock", "old")(0)}
		s.ID = w.begin(0, s.Operations...)
		time.Sleep(time.Minute)
		w.offer(submits(at("stock", "")), phase{30, 45})
		time.Sleep(untilOverflow)
		if got := outcome(w.driver.Submit(t.Context(), s)); got != string(reason.IDExpired) {
			t.Error(got)
		}
	})
}

func TestStepThatAbortsAFailedJoinIsNotRejected(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		w := newWorld(t, 1)
		w.register("stock", busyService())
		w.offer(takesSteps(at("stock", "")), phase{30, 34})
		time.Sleep(untilOverflow)
		begun, err := w.driver.Begin(t.Context(), wire.BeginRequest{Timeout: 10 * time.Second})
		if err != nil {
			t.Fatal(err)
		}
		join := func(key string) string {
			own := wire.StepOperation{Own: true, Operation: wire.Operation{Service: "stock", Locks: []wire.DeclaredLock{{Key: key}}}}
			return outcome(w.driver.Enlist(t.Context(), begun.ID, wire.Step{Key: key, Operations: []wire.StepOperation{own}}))
		}
		if joined, aborted := join("own/stock"), join("own/stock/abort"); joined != overloaded || aborted != "active" {
			t.Errorf("the join got %s, and the step after its failure %s", joined, aborted)
		}
	})
}

func TestVitalsNameTheOverloadedService(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		w := newWorld(t, 2)
		w.register("bank", &service{})
		w.register("stock", busyService())
		rejected := w.offer(submits(transfer), phase{20, 80}).failures(0)[overloaded]
		var v wire.Vitals
		w.driver.AddVitals(&v)
		if want := (wire.Overload{Cause: "service", Service: "stock", Rejected: rejected}); len(v.Overloads) != 1 || v.Overloads[0] != want {
			t.Errorf("got %+v, want %+v", v.Overloads, want)
		}
	})
}

func TestLargestUserIsRejectedFirstNearTheLimit(t *testing.T) {
	const limit = 320
	type request struct{ identity, service string }
	for _, c := range []struct {
		name  string
		flood func(n int) request
		quiet []request
	}{
		{"one identity at one service", func(int) request { return request{"job", "s0"} }, []request{{"shop", "bank"}, {"shop", "s0"}, {"job", "bank"}}},
		{"without authentication", func(int) request { return request{"", "s0"} }, []request{{"", "bank"}}},
		{"one identity at many services", func(n int) request { return request{"job", fmt.Sprint("s", n%50)} }, []request{{"shop", "bank"}}},
		{"many identities at one service", func(n int) request { return request{fmt.Sprint("job", n), "s0"} }, []request{{"shop", "bank"}}},
	} {
		t.Run(c.name, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				w := newWorld(t, 1, func(cfg *shard.Config) { cfg.MaxOpenTransactions = limit })
				w.register("bank", &service{})
				for i := range 50 {
					w.register(fmt.Sprint("s", i), &service{work: time.Hour})
				}
				accepts := func(r request) bool {
					ctx := wire.WithCaller(t.Context(), wire.Caller{Name: r.identity})
					s := wire.Submission{Wait: wire.WaitNone, Timeout: time.Hour, Operations: []wire.Operation{op(r.service, "key")}}
					_, err := w.driver.Submit(ctx, s)
					return err == nil
				}
				accepted := 0
				for n := range 2 * limit {
					if accepts(c.flood(n)) {
						accepted++
					}
				}
				if accepted < limit*7/8 || accepted == 2*limit {
					t.Errorf("%d transactions of the flood were accepted", accepted)
				}
				for _, r := range c.quiet {
					if !accepts(r) {
						t.Errorf("%+v is rejected", r)
					}
				}
			})
		})
	}
}

func TestSlowNodeKeepsCommittingForAllServices(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		w := newWorld(t, 1)
		w.register("bank", &service{})
		w.register("stock", &service{})
		w.byteCost.Store(int64(100 * time.Microsecond))
		flood, quiet := w.offer(submits(at("stock", "")), phase{60, 150}), w.offer(submits(at("bank", "")), phase{60, 2})
		t.Logf("flood: %v; latency up to %.1f s\nquiet: %v", flood, flood.slowest(30), quiet)
		if flood.rate(30, 60) < 40 || flood.slowest(30) > 5 || len(quiet.failures(30)) > 0 {
			t.Error("the node should commit about 55 a second promptly, including all of the quiet service")
		}
	})
}
