package cluster

import (
	"testing"
	"time"
)

func TestOnlyALastingLagIsReported(t *testing.T) {
	const limit, seconds = 10 * time.Second, 200
	busy := func(second int) uint64 { return uint64(max(second, 0)) * 10_000 }
	for name, c := range map[string]struct {
		at       func(second int) voterPosition
		from, to int // the first and the last second with a report; 0 if there is none
	}{
		"idle": {at: func(int) voterPosition { return voterPosition{up: true, applied: 7, leaderApplied: 7} }},
		"one entry after a long pause": {at: func(s int) voterPosition {
			return voterPosition{up: true, applied: uint64(s / 101), leaderApplied: uint64(s / 100)}
		}},
		"busy, and always a little behind": {at: func(s int) voterPosition {
			return voterPosition{up: true, applied: busy(s - 3), leaderApplied: busy(s)}
		}},
		"stalls of 12 s": {at: func(s int) voterPosition {
			return voterPosition{up: true, applied: busy(s - s%13), leaderApplied: busy(s)}
		}},
		"down": {at: func(s int) voterPosition { return voterPosition{leaderApplied: busy(s)} }},
		"back from an outage, and quick to catch up": {at: func(s int) voterPosition {
			if s < 104 {
				return voterPosition{up: s >= 100, leaderApplied: busy(s)}
			}
			return voterPosition{up: true, applied: busy(s), leaderApplied: busy(s)}
		}},
		"stuck one entry behind": {func(int) voterPosition { return voterPosition{up: true, applied: 7, leaderApplied: 8} }, 16, seconds},
		"as fast as the leader, but 30 s behind": {func(s int) voterPosition {
			return voterPosition{up: true, applied: busy(s - 30), leaderApplied: busy(s)}
		}, 16, seconds},
		"stuck until it gets a snapshot": {func(s int) voterPosition {
			return voterPosition{up: true, applied: busy(s * min(s/60, 1)), leaderApplied: busy(s)}
		}, 16, 59},
	} {
		var shard shardLag
		for second := 1; second <= seconds; second++ {
			shard.observe(time.Unix(int64(second), 0), []voterPosition{c.at(second)}, limit)
			if got, want := len(shard.lagging) > 0, c.from <= second && second <= c.to; got != want {
				t.Errorf("%s: reported = %v in second %d", name, got, second)
				break
			}
		}
	}
}

func TestLagOfAMonthNeedsFewSamples(t *testing.T) {
	const month = 30 * 24 * time.Hour
	var voter voterLag
	var lag time.Duration
	for elapsed := time.Duration(0); elapsed <= month; elapsed += time.Minute {
		lag = voter.observe(time.Unix(1, 0).Add(elapsed), voterPosition{up: true, leaderApplied: 1 + uint64(elapsed)}, 10*time.Second)
	}
	if lag != month || len(voter.lacks) > 300 {
		t.Errorf("a lag of %v, from %d samples", lag, len(voter.lacks))
	}
}
