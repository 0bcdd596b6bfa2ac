package backoff

import (
	"math"
	"testing"
	"time"
)

func TestDelayDoublesUpToItsLimit(t *testing.T) {
	p := Of(10*time.Millisecond, 50*time.Millisecond)
	var delay time.Duration
	for failures, ms := range []int{10, 20, 40, 50, 50} {
		delay = p.Next(delay)
		if want := time.Duration(ms) * time.Millisecond; delay != want || p.After(failures) != want {
			t.Errorf("after %d failures: Next = %v, After = %v, want %v", failures, delay, p.After(failures), want)
		}
	}
}

func TestDelayDoesNotOverflow(t *testing.T) {
	p := Of[int64](3, math.MaxInt64)
	for _, got := range []int64{p.After(62), p.After(64), p.After(math.MaxInt), p.Next(math.MaxInt64 - 1)} {
		if got != math.MaxInt64 {
			t.Errorf("got %d, want the limit", got)
		}
	}
}

func TestJitterTakesOffUpToHalf(t *testing.T) {
	for random, want := range map[uint64]int64{0: 50, 50: 100, 51: 50} {
		if got := Jitter[int64](100, random); got != want {
			t.Errorf("Jitter(100, %d) = %d, want %d", random, got, want)
		}
	}
	if got := Jitter[int64](0, 7); got != 0 {
		t.Errorf("Jitter(0) = %d", got)
	}
}
