//go:build integration

package overload

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/assent-tx/assent/internal/protocol/wire"
	"github.com/assent-tx/assent/internal/test/support/bubble"
)

// slowBottlenecks have the default max_in_flight, which is far more than they can work on within a timeout.
var slowBottlenecks = []bottleneck{
	{"slow provider", submits(saga("stock")), 2, 128, time.Second, time.Second, 2},
	{"single worker", submits(saga("stock")), 1, 128, 500 * ms, 500 * ms, 2},
	{"small database", submits(transfer), 2, 128, 300 * ms, 100 * ms, 5},
}

// The node has never called the service before the sale begins.
func TestFlashSaleCommitsFromItsSecondSecond(t *testing.T) {
	for _, b := range slices.Concat(bottlenecks, slowBottlenecks) {
		t.Run(b.name, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				w, _ := b.start(t, 1)
				l := w.offer(b.client, phase{25, 6 * b.capacity}, phase{25, b.capacity / 2})
				share := l.rate(1, 25) / b.capacity
				t.Logf("%.2f of the capacity; the last failure was sent at %.1f s; %v", share, l.lastFailure(), l)
				if share < 0.8 || l.lastFailure() > 35 {
					t.Error("too little commits, or failures outlast the sale by more than a timeout")
				}
			})
		})
	}
}

func TestProviderThatBecomesSlowerKeepsCommitting(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		w := newWorld(t, 1)
		cards := w.register("cards", &service{workers: 4, work: 100 * ms, finish: 100 * ms})
		l := w.offer(submits(saga("cards")), phase{80, 15})
		time.Sleep(10 * time.Second)
		cards.change(func() { cards.work, cards.finish = time.Second, time.Second })
		time.Sleep(45 * time.Second)
		cards.change(func() { cards.work, cards.finish = 100*ms, 100*ms })
		if l.rate(11, 55) < 0.9*4 || l.lastFailure() > 60 {
			t.Errorf("the last failure was sent at %.0f s; %v", l.lastFailure(), l)
		}
	})
}

func TestSlowServiceRecoversFromAFloodAndRemembersIt(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		w := newWorld(t, 1)
		w.register("cards", &service{workers: 2, work: time.Second, finish: time.Second})
		l := w.offer(submits(saga("cards")), phase{15, 20}, phase{60, 0.7})
		if len(l.failures(50)) > 0 {
			t.Errorf("the last failure was sent at %.0f s; %v", l.lastFailure(), l)
		}
		time.Sleep(30 * time.Second)
		if again := w.offer(submits(saga("cards")), phase{30, 20}); again.rate(1, 30) < 0.9*2 {
			t.Errorf("the second flood: %v", again)
		}
	})
}

func TestCallersThatGiveUpAreLate(t *testing.T) {
	for _, c := range []struct {
		name string
		ops  operations
		load float64
	}{
		{"service", at("stock", ""), 15},
		{"prepare after a cheap step", readAndWrite, 20},
		{"slight overload", at("stock", ""), 9},
		{"key", func(int) []wire.Operation { return []wire.Operation{op("stock", "hot")} }, 7.5},
	} {
		t.Run(c.name, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				w := newWorld(t, 1)
				w.register("stock", &service{workers: 2, maxInFlight: 8, work: 200 * ms, finish: 100 * ms})
				capacity := map[bool]float64{false: 5, true: 2.5}[c.name == "key"]
				l := w.offer(takesStepsWithin(0, c.ops).givingUpAfter(10*time.Second), phase{70, c.load})
				t.Log(l)
				if l.rate(40, 70) < 0.8*capacity || l.failures(0)[overloaded] == 0 {
					t.Error("too little commits, or nothing is rejected")
				}
			})
		})
	}
}

func TestHolderOfAKeyDoesNotWaitBehindAFlood(t *testing.T) {
	for _, shards := range []uint32{1, 4} {
		t.Run(fmt.Sprint(shards, " shards"), func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				w := newWorld(t, shards)
				w.register("bank", &service{})
				w.register("stock", busyService())
				w.offer(submits(at("stock", "")), phase{30, 80})
				w.offer(submits(func(n int) []wire.Operation { return []wire.Operation{op("bank", "fees"), op("stock", -1-n)} }), phase{30, 0.5})
				others := w.offer(submits(func(int) []wire.Operation { return []wire.Operation{op("bank", "fees")} }), phase{30, 3})
				if len(others.failures(0)) > 0 || others.slowest(0) > 2 {
					t.Errorf("latency up to %.1f s; %v", others.slowest(0), others)
				}
			})
		})
	}
}

func TestQuickWorkDoesNotWaitBehindOtherWorkAtItsService(t *testing.T) {
	book := func(int) []wire.Operation { return []wire.Operation{taking(20*ms, action("stock", "book"))} }
	for _, c := range []struct {
		name        string
		busy, quick client
	}{
		{"a job", submitsWithin(time.Minute, at("stock", "")), submits(at("stock", "user"))},
		{"a busy action", submitsWithin(time.Minute, saga("stock")), submitsWithin(time.Minute, book)},
	} {
		for _, maxInFlight := range []int{16, 128} {
			t.Run(fmt.Sprint(c.name, ", ", maxInFlight, " slots"), func(t *testing.T) {
				bubble.Test(t, func(t *testing.T) {
					w := newWorld(t, 1)
					w.register("stock", &service{workers: 4, maxInFlight: maxInFlight, work: 300 * ms, finish: 100 * ms})
					busy, quick := w.offer(c.busy, phase{5, 0}, phase{5, 50}), w.offer(c.quick, phase{45, 2})
					if len(busy.failures(0))+len(quick.failures(0)) > 0 || quick.slowest(0) > 3.5 {
						t.Errorf("busy: %v\nquick: %v; latency up to %.1f s", busy, quick, quick.slowest(0))
					}
				})
			})
		}
	}
}

func TestLongerTimeoutsDoNotStarveDuringAFlood(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		w := newWorld(t, 1)
		w.register("stock", busyService())
		w.offer(submits(at("stock", "")), phase{60, 80})
		if l := w.offer(submitsWithin(time.Minute, at("stock", "patient")), phase{60, 2}); len(l.failures(0)) > 0 || l.slowest(15) > 3 {
			t.Errorf("latency up to %.1f s; %v", l.slowest(15), l)
		}
	})
}

// These services have as many workers as they get calls, so a window can only do harm.
func TestServiceWithoutAQueueIsNotSlowedDown(t *testing.T) {
	always := func(d time.Duration) func(int) time.Duration { return func(int) time.Duration { return d } }
	changes := func(at int, before, after time.Duration) func(int) time.Duration {
		return func(n int) time.Duration { return map[bool]time.Duration{true: before, false: after}[n < at] }
	}
	varies := func(from, to time.Duration) func(int) time.Duration {
		return func(n int) time.Duration { return from + (to-from)*time.Duration(n*n*7%101)/100 }
	}
	burst, steady := []phase{{0.05, 1800}}, []phase{{40, 12}}
	for _, c := range []struct {
		name   string
		takes  func(n int) time.Duration
		phases []phase
		// extra is the latency that the window may add while it cannot tell a slower service from a queue.
		extra float64
	}{
		{"cold burst, 20 ms", always(20 * ms), burst, 0},
		{"cold burst, 500 ms", always(500 * ms), burst, 0},
		{"cold burst, 5 s", always(5 * time.Second), burst, 0},
		{"burst after quiet times", always(2 * time.Second), []phase{{20, 0.5}, burst[0]}, 0},
		{"burst of uneven calls", varies(100*ms, 2500*ms), burst, 0},
		{"uneven calls", varies(100*ms, 2500*ms), steady, 0.5},
		{"uneven and slow calls", varies(2*time.Second, 6*time.Second), steady, 1},
		{"from 10 ms to 2 s", changes(100, 10*ms, 2*time.Second), steady, 0.5},
		{"from 1 s to 2.5 s", changes(100, time.Second, 2500*ms), steady, 0.5},
		{"from 4 s to 7 s", changes(200, 4*time.Second, 7*time.Second), steady, 0.5},
		{"one quick call, then 2.5 s", changes(1, 200*ms, 2500*ms), steady, 0.5},
	} {
		t.Run(c.name, func(t *testing.T) {
			var slowest [2]float64
			for i, start := range []worldMaker{newPlainWorld, newWorld} {
				bubble.Test(t, func(t *testing.T) {
					w := start(t, 1)
					w.register("cards", &service{timeout: 10 * time.Second})
					l := w.offer(submits(func(n int) []wire.Operation {
						return []wire.Operation{taking(c.takes(n), action("cards", "charge"))}
					}), c.phases...)
					if len(l.failures(0)) > 0 {
						t.Error(l)
					}
					slowest[i] = l.slowest(0)
				})
			}
			if slowest[1] > slowest[0]+c.extra+0.01 {
				t.Errorf("latency up to %.2f s, but %.2f s in a plain queue", slowest[1], slowest[0])
			}
		})
	}
}

func TestLongCallsDoNotBlockAWindow(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		w := newWorld(t, 1)
		w.register("cards", &service{workers: 1, work: 500 * ms, timeout: 30 * time.Second})
		w.offer(submits(saga("cards")), phase{0.5, 20}).Wait()
		long := func(int) []wire.Operation { return []wire.Operation{taking(15*time.Second, action("cards", "charge"))} }
		w.offer(submitsWithin(time.Minute, long), phase{0.5, 10})
		if l := w.offer(submits(saga("cards")), phase{1, 0}, phase{15, 1}); len(l.failures(0)) > 0 || l.slowest(0) > 8 {
			t.Errorf("latency up to %.1f s; %v", l.slowest(0), l)
		}
	})
}

// The service becomes so slow that its calls time out. It still works on those calls.
func TestServiceWithAQueueRecoversFromASlowdown(t *testing.T) {
	for name, c := range map[string]struct {
		workers  int
		work     time.Duration
		load     float64 // relative to the capacity, from second 10 to 50
		slowFrom time.Duration
		slowdown int
	}{
		"in a flood":     {4, 700 * ms, 3, 25 * time.Second, 8},
		"before a flood": {8, 300 * ms, 3, 10 * time.Second, 6},
		"below capacity": {8, 300 * ms, 0.8, 10 * time.Second, 6},
	} {
		t.Run(name, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				w := newWorld(t, 1)
				cards := w.register("cards", &service{workers: c.workers, work: c.work})
				capacity := float64(c.workers) / c.work.Seconds()
				sagas := w.offer(submits(saga("cards")), phase{10, capacity / 2}, phase{40, c.load * capacity}, phase{50, capacity / 2})
				time.Sleep(c.slowFrom)
				cards.change(func() { cards.work = time.Duration(c.slowdown) * c.work })
				time.Sleep(25 * time.Second)
				cards.change(func() { cards.work = c.work })
				wantNoFailures(t, sagas, 80)
			})
		})
	}
}
