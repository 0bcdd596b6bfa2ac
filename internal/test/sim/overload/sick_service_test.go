//go:build integration

package overload

import (
	"fmt"
	"math/rand/v2"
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

func TestSickServiceLeavesTheKeysOfHealthyServicesFree(t *testing.T) {
	withSickService(t, func(t *testing.T, w *world, failure time.Duration) {
		w.register("payments", &service{fault: failsAll(failure)})
		w.offer(submits(func(n int) []wire.Operation { return []wire.Operation{op("stock", "hot"), op("payments", n)} }), phase{240, 4})
		restock := submits(func(int) []wire.Operation { return []wire.Operation{op("stock", "hot")} })
		before := w.offer(restock, phase{60, 0}, phase{40, 2})
		time.Sleep(120 * time.Second)
		w.failOver(time.Second)
		after := w.offer(restock, phase{60, 0}, phase{40, 2})
		for _, l := range []*load{before, after} {
			wantNoFailures(t, l, 0)
			if quick := l.commitsWithin(1); 2*quick < l.commits() {
				t.Errorf("only %d of %d took less than a second", quick, l.commits())
			}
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
