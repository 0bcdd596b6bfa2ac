//go:build integration

package bubble

import (
	"runtime"
	"sync"
	"testing"
	"time"
)

// With synctest.Test, this test crashes the race detector.
//
//tiers:race
func TestDueTimersFireInManyGoroutines(t *testing.T) {
	before := runtime.GOMAXPROCS(0)
	Test(t, func(*testing.T) {
		var running sync.WaitGroup
		for range 8 {
			running.Go(func() {
				for range 20_000 {
					<-time.After(0)
				}
			})
		}
		running.Wait()
	})
	if after := runtime.GOMAXPROCS(0); after != before {
		t.Errorf("GOMAXPROCS = %d after the test, want %d", after, before)
	}
}
