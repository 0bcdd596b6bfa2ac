//go:build deep

package bench

import (
	"strings"
	"testing"
	"time"
)

// A floor with more calls than a transaction needs would flatter the coordinator.
func TestBaselineMakesOnlyTheCallsOfATransaction(t *testing.T) {
	for actions, want := range map[bool]int{false: 5, true: 3} {
		w := httpWorkload{cfg: Config{Branches: 2, Actions: actions}}
		if made, counted := 1+len(w.calls()), w.shape().calls; made != want || counted != want {
			t.Errorf("actions %v: %d calls made, %d counted, want %d", actions, made, counted, want)
		}
	}
}

func TestSagaReportComparesWithBareCallsAndAppends(t *testing.T) {
	b := &run{cfg: Config{Branches: 2, Actions: true}}
	r := b.report([]round{{
		txns:  sample{latencies: []time.Duration{18 * time.Millisecond}, elapsed: time.Second},
		floor: floor{callLatencies: []time.Duration{time.Millisecond}, appendLatency: 2 * time.Millisecond},
	}}, resourceUsage{}, 1)
	var out strings.Builder
	r.Print(&out)
	for _, want := range []string{"2 actions", "done exactly once", "(3 bare calls at", "2.00        of 3 bare calls (1.000 ms) and 3 bare appends (2.000 ms)"} {
		if !strings.Contains(out.String(), want) {
			t.Errorf("no %q in\n%s", want, out.String())
		}
	}
}
