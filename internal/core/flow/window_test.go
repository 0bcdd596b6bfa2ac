package flow

import "testing"

func TestWindowIsWhatTheServiceCompletesInHalfATimeout(t *testing.T) {
	for perSecond, want := range map[int]int{20: 30, 1: 8} {
		l := latency{baseUs: 1000, served: 2*perSecond - 1}
		l.responded(sample{number: 1}, Outcome{Definite: true, TookUs: 2_000_000, TimeoutUs: 3_000_000}, 128)
		if l.window != want {
			t.Errorf("at %d calls a second: the window is %d, want %d", perSecond, l.window, want)
		}
	}
}
