package driver

import (
	"maps"
	"math/bits"
	"slices"
	"sync"
	"time"

	"github.com/assent-tx/assent/internal/protocol/wire"
)

const (
	recentSlots   = 6
	maxRecentKeys = 1000 // distinct keys in each time slot; further keys are not counted
)

// windowCounter counts events by key in a sliding window of length wire.RecentWindow. Times are offsets from any fixed instant.
type windowCounter[K comparable] struct {
	mu    sync.Mutex
	slots [recentSlots]struct {
		number int64
		counts map[K]int
	}
}

func slotAt(now time.Duration) int64 { return int64(now / (wire.RecentWindow / recentSlots)) }

func (r *windowCounter[K]) add(now time.Duration, key K) {
	r.mu.Lock()
	defer r.mu.Unlock()
	number := slotAt(now)
	s := &r.slots[number%recentSlots]
	if s.counts == nil || s.number != number {
		s.number, s.counts = number, map[K]int{}
	}
	if len(s.counts) < maxRecentKeys || s.counts[key] > 0 {
		s.counts[key]++
	}
}

func (r *windowCounter[K]) counts(now time.Duration) map[K]int {
	r.mu.Lock()
	defer r.mu.Unlock()
	all := map[K]int{}
	for _, s := range r.slots {
		if slotAt(now)-s.number < recentSlots {
			for key, n := range s.counts { // order does not matter: sums
				all[key] += n
			}
		}
	}
	return all
}

// roundUp rounds d up by at most an eighth, to limit the number of distinct durations to count.
func roundUp(d time.Duration) time.Duration {
	return d | (1<<max(bits.Len64(uint64(d))-4, 0) - 1)
}

// percentile99 returns the 99th percentile of the counted durations, and the number of samples.
func percentile99(counts map[time.Duration]int) (took time.Duration, total int) {
	times := slices.Sorted(maps.Keys(counts))
	for _, d := range times {
		total += counts[d]
	}
	within := 0
	for _, took = range times {
		within += counts[took]
		if 100*within >= 99*total {
			break
		}
	}
	return took, total
}

// addLogWrites summarizes the counted durations of log writes in v.
func addLogWrites(v *wire.Vitals, counts map[time.Duration]int) {
	v.LogLatency, v.LogWrites = percentile99(counts)
	for took, n := range counts {
		v.LogWriteTime += took * time.Duration(n)
		if took > wire.SlowLogWrite {
			v.SlowLogWrites += n
		}
	}
}
