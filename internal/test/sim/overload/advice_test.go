//go:build integration

package overload

import (
	"math/rand/v2"
	"testing"
	"time"

	"github.com/assent-tx/assent/internal/node/rm/queue"
	"github.com/assent-tx/assent/internal/protocol/wire"
	"github.com/assent-tx/assent/internal/test/support/bubble"
)

// watchAdvice asks every second for the max_in_flight that status would name for the service "cards". It returns the lowest, or 0.
func (w *world) watchAdvice(seconds int) (lowest int) {
	for range seconds {
		time.Sleep(time.Second)
		if n := w.caller.(*queue.Queue).Queueing(wire.RecentWindow)["cards"]; n > 0 && (lowest == 0 || n < lowest) {
			lowest = n
		}
	}
	return lowest
}

// These providers have as many workers as they get calls, so any limit would only cost throughput.
func TestProviderWithoutAQueueGetsNoAdviceAndLosesNothing(t *testing.T) {
	const slow = 2 * time.Second
	mix := func(share float64, quick time.Duration) func(*rand.Rand, int) time.Duration {
		return func(dice *rand.Rand, _ int) time.Duration {
			if dice.Float64() < share {
				return quick
			}
			return slow
		}
	}
	for name, takes := range map[string]func(dice *rand.Rand, n int) time.Duration{
		"a few instant responses": mix(0.05, 20*ms),
		"very few":                mix(0.01, 20*ms),
		"many":                    mix(0.4, 20*ms),
		"a few quicker responses": mix(0.05, 600*ms),
		"the first is instant": func(dice *rand.Rand, n int) time.Duration {
			if n == 0 {
				return ms
			}
			return mix(0.05, 20*ms)(dice, n)
		},
		"it becomes slower": func(_ *rand.Rand, n int) time.Duration { return min(200*ms+time.Duration(n)*5*ms, slow) },
	} {
		t.Run(name, func(t *testing.T) {
			for seed := range uint64(4) {
				bubble.Test(t, func(t *testing.T) {
					w := newWorld(t, 1)
					w.register("cards", &service{})
					l := w.offer(submitsWithin(5*time.Second, func(n int) []wire.Operation {
						return []wire.Operation{taking(takes(rand.New(rand.NewPCG(seed, uint64(n))), n), action("cards", "charge"))}
					}), phase{18, 25})
					if advice := w.watchAdvice(25); len(l.failures(0)) > 0 || advice > 0 {
						t.Errorf("seed %d: the advice is %d; %v", seed, advice, l)
					}
				})
			}
		})
	}
}

// The window mistakes such a provider for a queue for a while. An operator's limit would make that mistake last.
func TestProviderThatSlowsDownGraduallyGetsNoAdvice(t *testing.T) {
	for _, calls := range []int{36, 72, 200} { // until it is slowest; it recovers at the same pace
		bubble.Test(t, func(t *testing.T) {
			w := newWorld(t, 1)
			w.register("cards", &service{timeout: 10 * time.Second})
			w.offer(submits(func(n int) []wire.Operation {
				slower := time.Duration(2800*max(min(n-60, calls, 500-n), 0)/calls) * ms
				return []wire.Operation{taking(200*ms+slower, action("cards", "charge"))}
			}), phase{55, 12})
			if advice := w.watchAdvice(65); advice > 0 {
				t.Errorf("slower over %d calls: the advice is %d", calls, advice)
			}
		})
	}
}

func TestAdviceForASaturatedProviderKeepsItsThroughput(t *testing.T) {
	for _, c := range []struct {
		workers int
		work    time.Duration
	}{{4, 100 * ms}, {2, 500 * ms}, {4, time.Second}} {
		capacity := float64(c.workers) / c.work.Seconds()
		flood := func(maxInFlight int) (share float64, advice int) {
			bubble.Test(t, func(t *testing.T) {
				w := newWorld(t, 1)
				w.register("cards", &service{workers: c.workers, maxInFlight: maxInFlight, work: c.work, finish: c.work})
				l := w.offer(submits(saga("cards")), phase{30, 6 * capacity})
				advice = w.watchAdvice(30)
				share = l.rate(2, 30) / capacity
			})
			return share, advice
		}
		_, advice := flood(512)
		if share, _ := flood(advice); advice == 0 || share < 0.9 {
			t.Errorf("%+v: with the advice %d, %.2f of the capacity commits", c, advice, share)
		}
	}
}
