//go:build integration

package overload

import (
	"slices"
	"testing"
	"time"

	"github.com/assent-tx/assent/internal/node/rm"
	"github.com/assent-tx/assent/internal/test/support/bubble"
)

// A saga that times out after a 429 costs two calls of the quota, and commits nothing. Here, the first seconds of a flood
// leave hundreds of such sagas. They must not take the whole quota from those that can still commit.
func TestAbortedSagasDoNotTakeTheWholeQuota(t *testing.T) {
	const quota = 20
	bubble.Test(t, func(t *testing.T) {
		w := newWorld(t, 1)
		cards := w.register("cards", &service{work: 43 * ms, finish: 43 * ms, limit: bucket(0, 0)})
		l := w.offer(submits(saga("cards")), phase{60, 3 * quota})
		time.Sleep(10 * time.Second)
		cards.change(func() { cards.limit = bucket(quota, quota) })
		for from := 20.0; from < 60; from += 10 {
			if share := l.rate(from, from+10) / quota; share < 0.4 {
				t.Fatalf("from %.0f s, %.2f of the quota commits; %v", from, share, l)
			}
		}
	})
}

// atOnce is a limit on concurrent calls, each of which takes that long.
func atOnce(calls int, takes time.Duration) rateLimit {
	var started []time.Time
	return func(order) bool {
		started = slices.DeleteFunc(started, func(at time.Time) bool { return time.Since(at) >= takes })
		if len(started) == calls {
			return true
		}
		started = append(started, time.Now())
		return false
	}
}

// Each response frees a slot, so a call that starts at a response always succeeds. If those are first attempts, no retry
// ever does. The sagas that had a 429 then pile up, although commits look healthy. One customer's limit gives the same
// counts, so only a declared rate prevents this.
func TestSagasThatHadA429DoNotPileUp(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		w := newWorld(t, 1)
		cards := w.register("cards", &service{work: 193 * ms, finish: 193 * ms, limit: atOnce(4, 193*ms), declares: 20})
		l := w.offer(submits(saga("cards")), phase{40, 60})
		l.Wait()
		cards.change(func() { cards.limit = nil })
		time.Sleep(2 * time.Minute)
		if undone := cards.count(rm.Undo); undone > 0 || l.rate(0, 40) < 0.9*20 {
			t.Errorf("%d sagas were undone; %v", undone, l)
		}
	})
}
