package sessions

import (
	"fmt"
	"strings"
	"testing"

	"github.com/assent-tx/assent/internal/core/shard"
)

// A leader that loses and regains its role within a term repeats operations one at a time. Its earlier call may arrive
// afterwards, and then has both executed and new operations. A current call must never have both.
func TestOnlyADelayedExecuteMayOverlap(t *testing.T) {
	for attempt, want := range map[uint32]string{1: "", 3: "has already executed 1"} {
		w := newWorld(0, Options{Services: 1, Keys: 1, Shards: 1}, nil)
		p := newPart(w, "s0")
		var response shard.CallDone
		execute := func(attempt uint32, count int) {
			c := &shard.Call{Phase: shard.PhaseExecute, Term: 1, Attempt: attempt, Token: "1"}
			for i := range count {
				op := fmt.Appendf(nil, `{"append":true,"key":"k","value":%d,"position":%d}`, i+1, i+1)
				c.Operations, c.Digest = append(c.Operations, op), chain(c.Digest, i, op)
			}
			p.execute(c, p.rows[c.ID], &response)
		}
		got := w.Run(func() {
			execute(2, 1)
			execute(attempt, 2)
			if work := p.open[response.ID].items; len(work) != 2 || len(response.Results) != 2 {
				t.Errorf("work %v and results %q, want each operation once", work, response.Results)
			}
		}).Failure
		if (got == "") != (want == "") || !strings.Contains(got, want) {
			t.Errorf("attempt %d: got %q, want %q", attempt, got, want)
		}
	}
}
