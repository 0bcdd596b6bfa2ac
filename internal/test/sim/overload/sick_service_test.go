//go:build integration

package overload

import (
	"fmt"
	"math/rand/v2"
	"sync/atomic"
	"testing"
	"time"

	"github.com/assent-tx/assent/internal/node/rm"
	"github.com/assent-tx/assent/internal/protocol/txnid"
	"github.com/assent-tx/assent/internal/protocol/wire"
	"github.com/assent-tx/assent/internal/test/support/bubble"
)

// withSickService runs a test with one shard and with four, and with calls that hang and calls that fail at once. The
// world has the healthy service "stock". The test registers "payments", whose failures take the given time.
func withSickService(t *testing.T, test func(t *testing.T, w *world, failure time.Duration)) {
	for _, shards := range []uint32{1, 4} {
		for _, failure := range []time.Duration{time.Hour, ms} {
			t.Run(fmt.Sprintf("%d shards, failures take %v", shards, failure), func(t *testing.T) {
				bubble.Test(t, func(t *testing.T) {
					w := newWorld(t, shards)
					w.register("stock", &service{work: ms})
					test(t, w, failure)
				})
			})
		}
	}
}

func failsAll(after time.Duration) fault {
	return func(*rm.Call) (time.Duration, bool) { return after, true }
}

// servesOnly fails every call of a transaction, even its rollback, unless its prepare is for the given customer.
func servesOnly(customer string, after time.Duration) fault {
	served := map[txnid.ID]bool{}
	return func(c *rm.Call) (time.Duration, bool) {
		if len(c.Operations) > 0 && string(c.Operations[0]) == `"`+customer+`"` {
			served[c.Txn] = true
		}
		return after, !served[c.Txn]
	}
}

// ordersOf returns orders that share no key.
func ordersOf(customer string) operations {
	return func(n int) []wire.Operation {
		pay := op("payments", fmt.Sprint(customer, n))
		pay.Payload = []byte(`"` + customer + `"`)
		return []wire.Operation{op("stock", fmt.Sprint(customer, n)), pay}
	}
}

func wantNoFailures(t *testing.T, l *load, from float64) {
	t.Helper()
	if failures := l.failures(from); len(failures) > 0 || l.commits() == 0 {
		t.Errorf("failures from second %v on: %v; %v", from, failures, l)
	}
}

// onlyPrepares limits a fault to prepares, so that rollbacks and messages succeed.
func (f fault) onlyPrepares() fault {
	return func(c *rm.Call) (time.Duration, bool) {
		after, fails := f(c)
		return after, fails && c.Phase == rm.Prepare
	}
}

// withEachScope is like withSickService, but applies a fault to all calls and then only to prepares.
func withEachScope(t *testing.T, newFault func(time.Duration) fault, test func(t *testing.T, w *world, payments *service)) {
	for _, scope := range []string{"all calls", "prepares"} {
		t.Run(scope, func(t *testing.T) {
			withSickService(t, func(t *testing.T, w *world, failure time.Duration) {
				f := newFault(failure)
				if scope == "prepares" {
					f = f.onlyPrepares()
				}
				test(t, w, w.register("payments", &service{fault: f}))
			})
		})
	}
}

func servesHealthy(after time.Duration) fault { return servesOnly("healthy", after) }

func hotOrder(n int) []wire.Operation { return []wire.Operation{op("stock", "hot"), op("payments", n)} }

func hotRestock(int) []wire.Operation { return []wire.Operation{op("stock", "hot")} }

func TestSickServiceLeavesTheKeysOfHealthyServicesFree(t *testing.T) {
	withEachScope(t, failsAll, func(t *testing.T, w *world, _ *service) {
		w.offer(submits(hotOrder), phase{240, 4})
		w.offer(submits(func(int) []wire.Operation { return []wire.Operation{action("payments", "send")} }), phase{240, 0.5})
		restock := submits(hotRestock)
		before := w.offer(restock, phase{60, 0}, phase{40, 2})
		time.Sleep(120 * time.Second)
		w.failOver(time.Second)
		after := w.offer(restock, phase{60, 0}, phase{40, 2})
		for _, l := range []*load{before, after} {
			t.Logf("%d of %d commit", l.commits(), len(l.results))
			wantNoFailures(t, l, 0)
			if quick := l.commitsWithin(1); 2*quick < l.commits() {
				t.Errorf("only %d of %d took less than a second", quick, l.commits())
			}
		}
	})
}

// The orders are too rare to keep the key in demand at each shard.
func TestRareOrdersAtASickServiceLeaveAWantedKeyMostlyFree(t *testing.T) {
	withEachScope(t, failsAll, func(t *testing.T, w *world, _ *service) {
		w.offer(submits(hotOrder), phase{500, 0.3})
		restocks := w.offer(submitsWithin(4*time.Second, hotRestock), phase{100, 0}, phase{400, 0.5})
		t.Logf("%d of %d commit", restocks.commits(), len(restocks.results))
		if 2*restocks.commits() < len(restocks.results) {
			t.Errorf("most restocks fail: %v", restocks)
		}
	})
}

func TestOrdersForAHotKeyResumeAfterASickService(t *testing.T) {
	withEachScope(t, failsAll, func(t *testing.T, w *world, payments *service) {
		orders := w.offer(submits(hotOrder), phase{100, 4})
		time.Sleep(60 * time.Second)
		payments.change(func() { payments.fault = nil })
		t.Logf("the last order that fails is sent at second %.0f", orders.lastFailure())
		wantNoFailures(t, orders, 70)
	})
}

// The healthy customers' clients give up after 3 s. None of their orders needs a key while a failing order holds it.
func TestImpatientCustomersLoseNothingToTheSuspicion(t *testing.T) {
	run := func(t *testing.T, w *world, failed, healthy operations, failingRate, from, seconds float64) {
		w.offer(submits(failed), phase{from + seconds, failingRate})
		orders := w.offer(submits(healthy).givingUpAfter(3*time.Second), phase{from, 0}, phase{seconds, 0.3})
		t.Logf("%d of %d commit", orders.commits(), len(orders.results))
		wantNoFailures(t, orders, 0)
	}
	t.Run("20 products in rotation", func(t *testing.T) {
		withEachScope(t, servesHealthy, func(t *testing.T, w *world, _ *service) {
			var turn atomic.Int64
			order := func(customer string, product int64, n int) []wire.Operation {
				return []wire.Operation{op("stock", product%20), ordersOf(customer)(n)[1]}
			}
			failed := func(n int) []wire.Operation { return order("failed", turn.Add(1), n) }
			run(t, w, failed, func(n int) []wire.Operation { return order("healthy", turn.Load()+10, n) }, 0.3, 190, 200)
		})
	})
	t.Run("no exclusive keys", func(t *testing.T) {
		commuting := func(customer string) operations {
			return func(n int) []wire.Operation {
				ops := ordersOf(customer)(n)
				ops[0].Locks = []wire.DeclaredLock{{Key: "hot", Mode: wire.Commute}}
				ops[1].Locks[0].Mode = wire.Commute
				return ops
			}
		}
		withEachScope(t, servesHealthy, func(t *testing.T, w *world, _ *service) {
			run(t, w, commuting("failed"), commuting("healthy"), 1, 30, 30)
		})
	})
	// If that many calls hung, they would take all of the service's call slots.
	t.Run("ten orders a second fail at once", func(t *testing.T) {
		bubble.Test(t, func(t *testing.T) {
			w := newWorld(t, 4)
			w.register("stock", &service{work: ms})
			w.register("payments", &service{fault: servesHealthy(ms)})
			run(t, w, ordersOf("failed"), ordersOf("healthy"), 10, 30, 100)
		})
	})
}

func TestSickServiceLeavesNoPreparedBranchesAtHealthyServices(t *testing.T) {
	withEachScope(t, failsAll, func(t *testing.T, w *world, _ *service) {
		ledger := w.register("ledger", &service{work: ms})
		order := func(n int) []wire.Operation { return []wire.Operation{op("ledger", n), op("payments", n)} }
		orders := w.offer(submits(order), phase{40, 2})
		time.Sleep(20 * time.Second)
		before := ledger.count(rm.Prepare)
		orders.Wait()
		if after := ledger.count(rm.Prepare); before == 0 || after != before {
			t.Errorf("the healthy service got %d prepares in the first 20 s, and %d afterwards", before, after-before)
		}
	})
}

func TestOrdersOutlastASickService(t *testing.T) {
	withSickService(t, func(t *testing.T, w *world, failure time.Duration) {
		payments := w.register("payments", &service{fault: failsAll(failure)})
		orders := w.offer(submitsWithin(time.Minute, ordersOf("any")), phase{60, 3})
		time.Sleep(40 * time.Second)
		payments.change(func() { payments.fault = nil })
		wantNoFailures(t, orders, 0)
	})
}

func TestFailedPartitionSparesTheOtherCustomers(t *testing.T) {
	for _, rates := range [][2]float64{{0.5, 0.51}, {3, 0.3}, {0.1, 0.05}} {
		t.Run(fmt.Sprint(rates), func(t *testing.T) {
			withSickService(t, func(t *testing.T, w *world, failure time.Duration) {
				w.register("payments", &service{fault: servesOnly("healthy", failure)})
				w.offer(submits(ordersOf("failed")), phase{200, rates[0]})
				healthy := w.offer(submits(ordersOf("healthy")), phase{200, rates[1]})
				time.Sleep(100 * time.Second)
				w.failOver(time.Second)
				wantNoFailures(t, healthy, 0)
			})
		})
	}
}

// Only one customer orders at first, so that all calls fail.
func TestOneCustomersFailuresInAQuietHourSpareTheNext(t *testing.T) {
	for name, c := range map[string]struct {
		quiet  float64
		client client
	}{
		"soon afterwards":             {16, submits(ordersOf("healthy"))},
		"with a long timeout":         {16, submitsWithin(10*time.Minute, ordersOf("healthy")).givingUpAfter(20 * time.Second)},
		"later, with little patience": {60, submits(ordersOf("healthy")).givingUpAfter(time.Second)},
		"later, with a short timeout": {60, submitsWithin(time.Second, ordersOf("healthy"))},
	} {
		t.Run(name, func(t *testing.T) {
			withSickService(t, func(t *testing.T, w *world, failure time.Duration) {
				w.register("payments", &service{fault: servesOnly("healthy", failure)})
				w.offer(submits(ordersOf("failed")), phase{3, 5})
				wantNoFailures(t, w.offer(c.client, phase{c.quiet, 0}, phase{30, 10}), 0)
			})
		})
	}
}

// Only one customer orders at first, and that customer goes on to place most of the orders.
func TestBusyCustomersFailuresDoNotUseUpTheTests(t *testing.T) {
	withSickService(t, func(t *testing.T, w *world, failure time.Duration) {
		w.register("payments", &service{fault: servesOnly("healthy", failure)})
		w.offer(submits(ordersOf("failed")), phase{90, 1})
		wantNoFailures(t, w.offer(submits(ordersOf("healthy")), phase{25, 0}, phase{60, 0.1}), 0)
	})
}

// The healthy customers' clients give up before their submissions' timeout, as they do behind a web server's deadline.
func TestImpatientCustomersAreServedBesideAFailedOne(t *testing.T) {
	withSickService(t, func(t *testing.T, w *world, failure time.Duration) {
		w.register("payments", &service{fault: servesOnly("healthy", failure)})
		w.offer(submits(ordersOf("failed")), phase{90, 0.5})
		wantNoFailures(t, w.offer(submits(ordersOf("healthy")).givingUpAfter(3*time.Second), phase{30, 0}, phase{60, 0.2}), 0)
	})
}

// The failed customer's orders have taken each of ten products before the others order. Those then need a quiet product to
// clear the service, and may still queue behind a failing order.
func TestImpatientCustomersAreServedFromASmallCatalog(t *testing.T) {
	fromCatalog := func(customer string, seed uint64) client {
		return submits(func(n int) []wire.Operation {
			return []wire.Operation{op("stock", rand.New(rand.NewPCG(uint64(n), seed)).IntN(10)), ordersOf(customer)(n)[1]}
		})
	}
	withSickService(t, func(t *testing.T, w *world, failure time.Duration) {
		w.register("payments", &service{fault: servesOnly("healthy", failure)})
		w.offer(fromCatalog("failed", 105), phase{400, 0.3})
		healthy := w.offer(fromCatalog("healthy", 106).givingUpAfter(3*time.Second), phase{190, 0}, phase{200, 0.3})
		if commits := healthy.commits(); 2*commits < len(healthy.results) {
			t.Errorf("most orders fail: %v", healthy)
		}
	})
}

func TestProviderThatFailsAtRandomLosesNoOrder(t *testing.T) {
	withSickService(t, func(t *testing.T, w *world, failure time.Duration) {
		dice := rand.New(rand.NewPCG(1, 2))
		w.register("payments", &service{fault: func(*rm.Call) (time.Duration, bool) { return failure, dice.IntN(3) == 0 }})
		wantNoFailures(t, w.offer(submitsWithin(5*time.Minute, ordersOf("any")), phase{120, 1}), 0)
	})
}

// Prepares that wait for row locks look the same.
func TestSlowProviderMakesNoSubmissionWait(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		w := newWorld(t, 1)
		w.register("stock", &service{work: ms})
		w.register("payments", &service{work: 9 * time.Second, finish: 9 * time.Second})
		orders := w.offer(submitsWithin(30*time.Second, ordersOf("any")), phase{30, 0.5})
		wantNoFailures(t, orders, 0)
		if slowest := orders.slowest(0); slowest > 3+6+9+1 { // two attempts time out
			t.Errorf("an order took %.1f s", slowest)
		}
	})
}
