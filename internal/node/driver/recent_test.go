package driver

import (
	"testing"
	"time"

	"github.com/assent-tx/assent/internal/protocol/wire"
)

func TestRecentSamplesExpireAndAreBounded(t *testing.T) {
	var r windowCounter[time.Duration]
	for range 2 {
		r.add(0, roundUp(time.Second))
	}
	for range 98 {
		r.add(wire.RecentWindow/2, roundUp(time.Millisecond))
	}
	for now, want := range map[time.Duration]time.Duration{wire.RecentWindow - 1: time.Second, wire.RecentWindow: time.Millisecond, 2 * wire.RecentWindow: 0} {
		if got, _ := percentile99(r.counts(now)); got < want || got > want+want/8 {
			t.Errorf("at %v: %v, want %v", now, got, want)
		}
	}
	for key := range time.Duration(2 * maxRecentKeys) {
		r.add(2*wire.RecentWindow, key)
	}
	if _, n := percentile99(r.counts(2 * wire.RecentWindow)); n != maxRecentKeys {
		t.Errorf("%d are counted", n)
	}
}

func TestLogWritesAreSummarized(t *testing.T) {
	var v wire.Vitals
	addLogWrites(&v, map[time.Duration]int{100 * time.Millisecond: 10, time.Second: 3})
	if v.LogWrites != 13 || v.SlowLogWrites != 3 || v.LogLatency != time.Second || v.LogWriteTime != 4*time.Second {
		t.Errorf("%d writes, %d slow, p99 %v, total %v", v.LogWrites, v.SlowLogWrites, v.LogLatency, v.LogWriteTime)
	}
}
