//go:build integration

package overload

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/assent-tx/assent/internal/core/shard"
	"github.com/assent-tx/assent/internal/node/rm"
	"github.com/assent-tx/assent/internal/protocol/wire"
	"github.com/assent-tx/assent/internal/test/support/bubble"
)

// declaring returns a provider that has declared its quota, and allows a second's burst.
func declaring(quota float64) *service {
	return &service{work: 50 * ms, finish: 50 * ms, limit: bucket(quota, max(quota, 1)), declares: quota}
}

// keptItsQuota fails the test unless under 1% of the provider's calls got a 429.
func (s *service) keptItsQuota(t *testing.T) {
	t.Helper()
	s.change(func() {
		t.Logf("%d of %d calls got a 429", s.throttled, s.limited)
		if 100*s.throttled >= s.limited {
			t.Error("the provider rejects too many calls")
		}
	})
}

func atLeast(t *testing.T, want, share float64, l *load) {
	t.Helper()
	t.Logf("%.2f of the quota commits; failures: %v", share, l.failures(0))
	if share < want {
		t.Errorf("less than %.2f of the quota commits; %v", want, l)
	}
}

func TestFloodCommitsTheDeclaredRate(t *testing.T) {
	for _, quota := range []float64{20, 0.5} {
		seconds := max(40, 200/quota) // at least 200 calls, so that one 429 is under 1%
		for _, times := range []float64{3, 8} {
			for _, c := range []struct {
				nodes         int
				shards        uint32
				ids, failover bool
			}{{1, 1, true, false}, {1, 1, false, true}, {3, 6, true, false}, {3, 6, false, false}, {3, 6, true, true}, {3, 6, false, true}} {
				t.Run(fmt.Sprintf("%v times %v %+v", times, quota, c), func(t *testing.T) {
					bubble.Test(t, func(t *testing.T) {
						w := newCluster(t, c.nodes, c.shards)
						cards := w.register("cards", declaring(quota))
						l := w.offer(w.submits(saga("cards"), c.ids), phase{seconds, times * quota})
						if c.failover {
							time.Sleep(20 * time.Second)
							w.failLender("cards", 1500*ms)
						}
						atLeast(t, 0.9, l.rate(0, seconds)/quota, l)
						cards.keptItsQuota(t)
						if excess := l.failures(0); excess[overloaded] < 5*excess["TIMEOUT"] {
							t.Errorf("the excess is not rejected: %v", excess)
						}
						if undos := cards.count(rm.Undo); undos > 0 && !c.failover {
							t.Errorf("%d sagas were undone", undos)
						}
					})
				})
			}
		}
	}
}

// Each of these transactions needs two calls. If a later call came too late, the earlier call would be wasted.
func TestTransactionsWithTwoCallsCommitHalfTheDeclaredRate(t *testing.T) {
	for name, ops := range map[string]operations{
		"saga":             calls(0, "book", "charge"),
		"two-phase commit": func(n int) []wire.Operation { return []wire.Operation{op("cards", n), op("db", n)} },
	} {
		for _, quota := range []float64{20, 2} {
			t.Run(fmt.Sprint(name, " at ", quota), func(t *testing.T) {
				bubble.Test(t, func(t *testing.T) {
					w, seconds := newCluster(t, 3, 6), max(40, 200/quota)
					cards := declaring(quota)
					cards.limit = bucket(quota, max(quota, 3)) // a commit follows its prepare at once
					w.register("cards", cards)
					w.register("db", &service{})
					l := w.offer(w.submits(ops, true), phase{seconds, 3 * quota / 2})
					atLeast(t, 0.85, 2*l.rate(0, seconds)/quota, l)
					cards.keptItsQuota(t)
				})
			})
		}
	}
}

func TestNodesKeepToTheRateWithADistantOrUnreachableLender(t *testing.T) {
	for name, impair := range map[string]func(*cluster){
		"distant":     func(w *cluster) { w.oneWay.Store(int64(50 * ms)) },
		"unreachable": func(w *cluster) { w.noLender.Store(true) },
	} {
		for _, quota := range []float64{20, 0.5} {
			t.Run(fmt.Sprint(name, " at ", quota), func(t *testing.T) {
				bubble.Test(t, func(t *testing.T) {
					w, seconds := newCluster(t, 3, 6), max(30, 200/quota)
					cards := declaring(quota)
					cards.limit = bucket(quota, max(quota, 3)) // without a lender, the three nodes' calls may coincide
					w.register("cards", cards)
					impair(w)
					l := w.offer(w.submits(saga("cards"), true), phase{seconds, 8 * quota})
					atLeast(t, 0.85, l.rate(0, seconds)/quota, l)
					cards.keptItsQuota(t)
				})
			})
		}
	}
}

func TestWorkWithinTheDeclaredRateIsNotRejected(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		w := newCluster(t, 3, 6)
		cards := w.register("cards", declaring(20))
		// The burst has about 100 sagas, which need 5 of the 7 s that they may wait.
		l := w.offer(w.submits(saga("cards"), true), phase{10, 10}, phase{0.1, 1000}, phase{20, 10})
		if len(l.failures(0)) > 0 || l.slowest(25) > 1 {
			t.Errorf("latency up to %.1f s at the end; %v", l.slowest(25), l)
		}
		cards.keptItsQuota(t)
	})
}

func TestMessagesAndNewWorkShareTheDeclaredRate(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		const quota, seconds = 20, 30
		w := newCluster(t, 3, 6)
		cards := w.register("cards", declaring(quota))
		w.offer(w.submits(calls(0, "send"), true), phase{seconds, 2 * quota})
		l := w.offer(w.submits(saga("cards"), true), phase{seconds, 3 * quota})
		time.Sleep(seconds * time.Second)
		all := float64(cards.count(rm.Do)) / seconds
		if sagas := l.rate(0, seconds); sagas < 0.4*quota || all-sagas < 0.4*quota {
			t.Errorf("%.1f sagas and %.1f messages a second; %v", sagas, all-sagas, l)
		}
		cards.keptItsQuota(t)
	})
}

func TestUndosGoAheadOfAFloodOnOtherNodes(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		const quota, sagas = 20, 40
		w := newCluster(t, 3, 6)
		cards := w.register("cards", declaring(quota))
		var ids []string
		step := wire.Step{Number: 1, Operations: []wire.StepOperation{{Operation: action("cards", "charge"), Now: true}}}
		for len(ids) < sagas {
			begun, err := w.world.driver.Begin(t.Context(), wire.BeginRequest{ID: w.newID()})
			if err != nil { // another node leads this id's shard
				continue
			}
			if _, err := w.world.driver.Enlist(t.Context(), begun.ID, step); err != nil {
				t.Fatal(err)
			}
			ids = append(ids, begun.ID)
		}
		w.offer(w.submits(saga("cards"), true), phase{10, 3 * quota})
		time.Sleep(4 * time.Second)
		for _, id := range ids {
			ctx, cancel := context.WithTimeout(t.Context(), 10*ms)
			_, _ = w.world.driver.Rollback(ctx, id) // the count below shows whether it has taken effect
			cancel()
		}
		time.Sleep(sagas*time.Second/quota + 500*ms)
		if undos := cards.count(rm.Undo); undos < sagas {
			t.Errorf("%d of %d undos were sent in the time that they need at the whole rate", undos, sagas)
		}
	})
}

func TestDeclaredRateChangesUnderLoad(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		w := newCluster(t, 3, 6)
		w.register("cards", &service{work: 50 * ms, declares: 20})
		rates := []float64{20, 5, 0.01, 40, 0}
		l := w.offer(w.submits(saga("cards"), true), phase{float64(15 * len(rates)), 80})
		for _, rate := range rates {
			w.declare("cards", rate)
			time.Sleep(15 * time.Second)
		}
		for i, rate := range rates {
			got := l.rate(float64(15*i+5), float64(15*i+15))
			if rate == 0 && got < 60 || rate > 0 && (got < 0.9*rate-0.1 || got > rate+0.1) {
				t.Errorf("%.1f commits a second at a rate of %v; %v", got, rate, l)
			}
		}
	})
}

// The flooding customer turns the inferred throttle on in TestWithoutInferredLimitsAFloodingCustomerStopsNoOthers.
func TestDeclaredRateTurnsTheThrottleOff(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		w := newWorld(t, 1)
		limit := forEachCustomer(func() rateLimit { return bucket(5, 5) })
		w.register("cards", &service{work: 50 * ms, finish: 50 * ms, limit: limit, retryAfter: time.Second, declares: 1000})
		w.offer(submits(calls(1, "charge")), phase{30, 18})
		if others := w.offer(submits(calls(0, "charge")), phase{5, 0}, phase{25, 2}); len(others.failures(0)) > 0 || others.slowest(0) > 0.2 {
			t.Errorf("latency up to %.1f s; %v", others.slowest(0), others)
		}
	})
}

// All lines of a batch are admitted before the first of them has reached the pacer.
func TestSimultaneousExcessIsRejectedAtSubmission(t *testing.T) {
	for name, ops := range map[string]operations{
		"sagas":             saga("cards"),
		"two-phase commits": func(n int) []wire.Operation { return []wire.Operation{op("cards", n), op("db", n)} },
	} {
		t.Run(name, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				w := newWorld(t, 1)
				cards := w.register("cards", declaring(4))
				w.register("db", &service{})
				// In 7 of their 10 s, 28 calls are possible: 28 sagas, or 14 two-phase commits.
				l := w.offer(submits(ops), phase{0.0001, 800_000})
				if failures := l.failures(0); failures["TIMEOUT"] > 0 || failures[overloaded] == 0 || l.commits() < 12 {
					t.Errorf("%v", l)
				}
				cards.keptItsQuota(t)
			})
		})
	}
}

// An abort leaves a rollback for each prepare that still waits for its turn.
func TestRollbacksOfUnsentPreparesKeepToTheRate(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		w := newWorld(t, 1)
		cards := w.register("cards", declaring(4))
		w.register("db", &service{})
		var ids []string
		for n := range 12 { // 24 calls, which is less than the 7 s that the last transaction may wait
			begun, err := w.driver.Submit(t.Context(), wire.Submission{Operations: []wire.Operation{op("cards", n), op("db", n)}, Wait: wire.WaitNone})
			if err != nil {
				t.Fatal(err)
			}
			ids = append(ids, begun.ID)
		}
		for _, id := range ids {
			if _, err := w.driver.Rollback(t.Context(), id); err != nil {
				t.Fatal(err)
			}
		}
		time.Sleep(10 * time.Second)
		if prepares, rollbacks := cards.count(rm.Prepare), cards.count(rm.Rollback); prepares > 2 || rollbacks != len(ids) {
			t.Errorf("%d prepares and %d rollbacks, want hardly any prepares, and %d rollbacks", prepares, rollbacks, len(ids))
		}
		cards.keptItsQuota(t)
	})
}

func TestPreparedBranchLimitsTheWaitForATurn(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		const quota, seconds = 4, 60
		w := newWorld(t, 1, func(c *shard.Config) { c.MaxPreparedUs = 5_000_000 })
		w.register("cards", declaring(quota))
		w.register("db", &service{})
		order := func(n int) []wire.Operation { return []wire.Operation{op("db", n), action("cards", "charge")} }
		l := w.offer(submitsWithin(time.Minute, order), phase{seconds, 3 * quota})
		atLeast(t, 0.9, l.rate(0, seconds)/quota, l)
		if failures := l.failures(0); len(failures) != 1 || failures[overloaded] == 0 {
			t.Errorf("the excess must be rejected, and nothing else may fail: %v", failures)
		}
	})
}
