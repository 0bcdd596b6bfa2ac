// Package bubble runs tests in virtual time, in a way that is safe under the race detector.
package bubble

import (
	"runtime"
	"testing"
	"testing/synctest"
)

// Test is synctest.Test. Under the race detector, the whole process uses one CPU meanwhile, so t must not be parallel.
//
// Go gives all timers of a bubble one context in the race detector. A timer that is already due fires on the thread that
// sets or reads it. If two threads do that at once, they corrupt the context, and the process crashes
// (https://go.dev/issue/78156). The detector finds races on one CPU too, because it looks for missing synchronization.
func Test(t *testing.T, f func(*testing.T)) {
	t.Helper()
	if raceDetector {
		defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(1))
	}
	synctest.Test(t, f)
}
