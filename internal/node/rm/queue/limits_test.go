package queue

import (
	"testing"
	"time"

	"github.com/assent-tx/assent/internal/node/rm"
)

func TestWindowIsWhatTheServiceCompletesInHalfATimeout(t *testing.T) {
	for perSecond, want := range map[int]int{20: 30, 1: 8} {
		l := latency{base: time.Millisecond, served: 2*perSecond - 1}
		j := &job{call: call(rm.Prepare), end: rm.Endpoint{PrepareTimeout: 3 * time.Second}, number: 1}
		l.responded(j, 2*time.Second)
		if l.window != want {
			t.Errorf("at %d calls a second: the window is %d, want %d", perSecond, l.window, want)
		}
	}
}
