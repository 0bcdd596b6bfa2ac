//go:build integration

package overload

import (
	"context"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/assent-tx/assent/internal/node/rm"
	"github.com/assent-tx/assent/internal/protocol/wire"
	"github.com/assent-tx/assent/internal/test/support/bubble"
)

// evenly starts count transactions at a fixed interval.
func (w *world) evenly(c client, count int, interval time.Duration) *load {
	l, began := &load{}, time.Now()
	for n := range count {
		l.Go(func() {
			time.Sleep(time.Duration(n) * interval)
			l.run(w, c, n, began)
		})
	}
	w.running.Go(l.Wait)
	return l
}

func everyOneCommits(t *testing.T, l *load, withinSeconds float64) {
	t.Helper()
	if len(l.failures(0)) > 0 || l.slowest(0) > withinSeconds {
		t.Errorf("latency up to %.1f s; %v", l.slowest(0), l)
	}
}

func TestDeliveriesKeepUpWithValidatedMessages(t *testing.T) {
	inEachPlacement(t, "on", func(t *testing.T, w *cluster, p placement) {
		const messages = 480
		cards := w.register("cards", declaring(5))
		everyOneCommits(t, w.evenly(w.submitsAt(p.users, 0, calls(0, "publish")), messages, 250*ms), 3.5)
		if checked, sent := cards.count(rm.Validate), cards.count(rm.Do); sent < messages-20 || checked < messages/5 {
			t.Errorf("%d validations and %d deliveries", checked, sent)
		}
	})
}

func TestShrinkingOutboxSkipsNoValidation(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		w := newWorld(t, 1)
		cards := w.register("cards", declaring(5))
		w.evenly(submits(calls(0, "send")), 200, ms)
		if commits := w.offer(submits(calls(0, "publish")), phase{50, 1}).commits(); cards.count(rm.Validate) != commits {
			t.Errorf("%d of %d messages were validated", cards.count(rm.Validate), commits)
		}
	})
}

func TestWaitForAValidationCostsNoCommit(t *testing.T) {
	mail, hot := calls(0, "publish")(0), action("stock", "book")
	hot.Locks = []wire.DeclaredLock{{Key: "lamp"}}
	always := func(o wire.Operation, times int) operations {
		return func(int) []wire.Operation { return slices.Repeat([]wire.Operation{o}, times) }
	}
	prepare := func(n int) []wire.Operation { return []wire.Operation{op("stock", n)} }
	for name, c := range map[string]struct {
		ops                     operations
		rate                    float64
		count                   int
		interval, work, timeout time.Duration
		withinSeconds           float64
	}{
		"burst on one key":  {always(hot, 1), 0.5, 15, 100 * ms, 50 * ms, 0, 3},
		"stream on one key": {always(hot, 1), 1, 60, 333 * ms, 50 * ms, 0, 3},
		"slow actions":      {always(action("stock", "book"), 3), 1, 12, 100 * ms, 2400 * ms, 0, 8.5},
		"slow prepare":      {prepare, 1, 12, 100 * ms, 4500 * ms, 6 * time.Second, 6},
		"many messages":     {always(mail[0], 39), 1, 1, 0, 0, 5 * time.Minute, 3.5},
	} {
		for _, shards := range []uint32{1, 6} {
			t.Run(fmt.Sprint(name, " ", shards), func(t *testing.T) {
				bubble.Test(t, func(t *testing.T) {
					w := newWorld(t, shards)
					w.register("cards", declaring(c.rate))
					w.register("stock", &service{work: c.work, timeout: 5 * time.Second})
					order := submitsWithin(c.timeout, func(n int) []wire.Operation { return slices.Concat(c.ops(n), mail) })
					everyOneCommits(t, w.evenly(order, c.count, c.interval), c.withinSeconds+float64(shards-1)/2) // each shard learns by itself
				})
			})
		}
	}
}

// The clients wait for each other at a row that Assent knows nothing about.
func TestWaitsForValidationsDoNotAddUpAtARow(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		w, row := newWorld(t, 1), make(chan struct{}, 1)
		w.register("cards", declaring(0.5))
		w.register("stock", &service{})
		order := submits(func(n int) []wire.Operation { return append(calls(0, "publish")(n), op("stock", n)) })
		everyOneCommits(t, w.evenly(func(ctx context.Context, w *world, n int) (wire.Transaction, error) {
			row <- struct{}{}
			defer func() { <-row }()
			return order(ctx, w, n)
		}, 15, 100*ms), 2)
	})
}

func TestSagasAreNoBackgroundWorkBesideValidations(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		w := newWorld(t, 1)
		w.register("cards", declaring(5))
		w.evenly(submits(calls(0, "publish")), 280, 250*ms)
		everyOneCommits(t, w.evenly(submitsWithin(30*time.Second, saga("cards")), 110, 500*ms), 3)
	})
}

func TestUsersAreNoBackgroundWorkBesideAnImpatientFlood(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		w := newWorld(t, 1)
		w.register("cards", declaring(5))
		w.evenly(submitsWithin(3*time.Second, saga("cards")), 350, time.Second/7)
		time.Sleep(2 * time.Second)
		everyOneCommits(t, w.evenly(submits(saga("cards")), 80, 500*ms), 5)
	})
}

func TestBatchCommitsIfItsTimeoutAllowsForAFifthOfTheRate(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		w := newWorld(t, 1)
		w.register("cards", declaring(5))
		users := w.evenly(submits(saga("cards")), 240, 250*ms)
		everyOneCommits(t, w.evenly(submitsWithin(time.Minute, saga("cards")), 50, ms), 55)
		everyOneCommits(t, users, 3)
	})
}
