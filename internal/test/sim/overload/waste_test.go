//go:build integration

package overload

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/assent-tx/assent/internal/node/rm"
	"github.com/assent-tx/assent/internal/protocol/wire"
	"github.com/assent-tx/assent/internal/test/support/bubble"
)

// begin submits a transaction without waiting for it, and returns its id.
func (w *world) begin(timeout time.Duration, ops ...wire.Operation) string {
	w.t.Helper()
	t, err := w.driver.Submit(w.t.Context(), wire.Submission{ID: w.newID(), Wait: wire.WaitNone, Timeout: timeout, Operations: ops})
	if err != nil {
		w.t.Fatal(err)
	}
	return t.ID
}

func (w *world) get(id string) wire.Transaction {
	w.t.Helper()
	t, err := w.driver.Transaction(w.t.Context(), id)
	if err != nil {
		w.t.Fatal(err)
	}
	return t
}

func TestQueuedActionOfAnAbortedSagaIsNeverSent(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		w := newWorld(t, 1)
		cards := w.register("cards", &service{maxInFlight: 1, work: 2 * time.Second})
		inFlight := w.begin(time.Second, action("cards", "charge"))
		queued := w.begin(time.Minute, action("cards", "charge"))
		if _, err := w.driver.Rollback(t.Context(), queued); err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Minute)
		if got := cards.received(inFlight); !slices.Equal(got, []rm.Phase{rm.Do, rm.Undo}) {
			t.Errorf("the action in flight got %v", got)
		}
		if got, state := cards.received(queued), w.get(queued).Branches[0].State; len(got) > 0 || state != "not_contacted" {
			t.Errorf("the queued action got %v, and is %s", got, state)
		}
	})
}

func TestInheritedActionIsSentAndUndoneAfterAnAbort(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		w := newWorld(t, 1)
		cards := w.register("cards", &service{maxInFlight: 1, work: 2 * time.Second})
		id := w.begin(time.Second, action("cards", "charge"))
		w.failOver(100 * ms) // the new leader's call queues behind that of the old one
		time.Sleep(time.Minute)
		if got := cards.received(id); !slices.Equal(got, []rm.Phase{rm.Do, rm.Do, rm.Undo}) {
			t.Errorf("the action got %v", got)
		}
	})
}

func TestRollbacksOfUnsentBranchesDoNotDisplaceUsefulCalls(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		w := newWorld(t, 1)
		stock := w.register("stock", &service{workers: 8, maxInFlight: 16, work: time.Second, finish: time.Second})
		var last string
		for n := range 300 {
			last = w.begin(500*ms, op("stock", n))
		}
		time.Sleep(time.Second)
		if l := w.offer(submits(at("stock", "later")), phase{20, 2}); len(l.failures(0)) > 0 {
			t.Error(l)
		}
		time.Sleep(2 * time.Minute)
		if got := stock.received(last); !slices.Equal(got, []rm.Phase{rm.Rollback}) {
			t.Errorf("an unsent branch got %v, and needs only its tombstone", got)
		}
	})
}

func TestUnsentBranchDoesNotKeepItsKeyFromAWaiter(t *testing.T) {
	for _, shards := range []uint32{1, 4} {
		t.Run(fmt.Sprint(shards, " shards"), func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				w := newWorld(t, shards)
				w.register("stock", &service{workers: 8, maxInFlight: 16, work: time.Second, finish: time.Second})
				for n := range 300 {
					w.begin(500*ms, op("stock", n))
				}
				time.Sleep(5 * time.Second)
				for n := 292; n < 300; n++ {
					if got := outcome(submits(at("stock", ""))(t.Context(), w, n)); got != committed {
						t.Fatalf("key %d: %s", n, got)
					}
				}
			})
		})
	}
}

func TestBranchThatFailsAloneKeepsItsBackoff(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		w := newWorld(t, 1)
		stock := w.register("stock", &service{})
		w.register("bank", &service{})
		busy := w.offer(submits(at("stock", "")), phase{60, 20})
		stuck := w.begin(time.Minute, op("stock", "stuck"), op("bank", "stuck"))
		stock.change(func() { stock.cannotCommit = stuck })
		failing := w.begin(time.Minute, taking(-1, op("stock", "failing")))
		busy.Wait()
		if commits, prepares := len(stock.received(stuck)), len(stock.received(failing)); commits < 5 || commits > 25 || prepares > 150 {
			t.Errorf("beside 1,200 transactions in a minute, a commit was sent %d times, and a prepare %d times", commits, prepares)
		}
		stock.change(func() { stock.cannotCommit = "" })
		if _, err := w.driver.WakeAt(t.Context(), 0, "stock", false); err != nil {
			t.Fatal(err)
		}
		if got := w.get(stuck).State; got != committed {
			t.Errorf("after an operator's wake, the transaction is %s", got)
		}
	})
}

func TestPrepareThatMeetsARowLockIsRetriedSoonAfterItsRelease(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		w := newWorld(t, 1)
		stock := w.register("stock", &service{})
		w.offer(submits(at("stock", "")), phase{2, 20})
		id := w.begin(time.Minute, taking(-1, op("stock", "conflicts")))
		time.Sleep(time.Second)
		if attempts := len(stock.received(id)); attempts < 15 {
			t.Errorf("beside the responses for 20 other transactions, the prepare was sent %d times", attempts)
		}
	})
}

func TestTransactionsDoNotStartTooLateForTheirSecondCall(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		w := newWorld(t, 1)
		w.register("bank", &service{})
		w.register("stock", &service{workers: 8, maxInFlight: 16, work: 100 * ms, finish: 100 * ms})
		if l := w.offer(takesSteps(transfer), phase{16, 160}); l.rate(12, 15) < 20 {
			t.Errorf("while the first flood expires, %.0f of 27 a second commit", l.rate(12, 15))
		}
	})
}

func TestHotKeySkipsWaitersWithoutTimeToUseIt(t *testing.T) {
	for _, shards := range []uint32{1, 4} {
		t.Run(fmt.Sprint(shards, " shards"), func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				w := newWorld(t, shards)
				stock := w.register("stock", &service{work: 400 * ms, finish: 100 * ms})
				// They all arrive before the queue's rate is known, and then expire five times as fast as it moves.
				var ids []string
				for n := range 200 {
					ids = append(ids, w.begin(10*time.Second+time.Duration(n)*100*ms, op("stock", "hot")))
				}
				time.Sleep(time.Minute)
				commits, wasted := 0, 0
				for _, id := range ids {
					if w.get(id).Abort == nil {
						commits++
					} else if len(stock.received(id)) > 0 {
						wasted++
					}
				}
				if commits < 55 || wasted > 5 {
					t.Errorf("%d of 60 possible commits; %d transactions got the key in vain", commits, wasted)
				}
			})
		})
	}
}

func TestLoneWaiterWaitsForItsWholeTimeout(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		w := newWorld(t, 1)
		w.register("stock", &service{work: 2 * time.Second})
		for range 6 {
			w.begin(time.Minute, op("stock", "hot"))
		}
		id := w.begin(14200*ms, op("stock", "hot"))
		time.Sleep(time.Minute)
		if got := w.get(id); got.State != committed {
			t.Errorf("%s: %+v", got.State, got.Abort)
		}
	})
}
