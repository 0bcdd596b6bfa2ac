package sim

import (
	"slices"
	"testing"

	"go.uber.org/goleak"
)

// Events due at the same time run in the order in which they were scheduled, and none runs in
// the past.
func TestEventsRunInScheduledOrder(t *testing.T) {
	type due struct{ atUs, n int64 }
	var e Events
	var asked, happened []due
	dice := NewDice(1, 1)
	ask := func() {
		delay := dice.Int64N(20) - 5
		d := due{e.NowUs() + max(delay, 0), int64(len(asked))}
		asked = append(asked, d)
		e.At(delay, func() {
			if e.NowUs() != d.atUs {
				t.Errorf("scheduled for %d us, ran at %d us", d.atUs, e.NowUs())
			}
			happened = append(happened, d)
		})
	}
	for range 500 {
		ask()
		if dice.IntN(3) == 0 {
			e.Next()
		}
	}
	e.RunUntil(1000)
	slices.SortFunc(asked, func(a, b due) int {
		if a.atUs != b.atUs {
			return int(a.atUs - b.atUs)
		}
		return int(a.n - b.n)
	})
	if !slices.Equal(asked, happened) || e.NowUs() != 1000 {
		t.Errorf("at %d us: scheduled %v, ran %v", e.NowUs(), asked, happened)
	}
}

// A violated invariant or a panic ends the run with a failure that names its seed.
func TestViolationOrPanicFailsRun(t *testing.T) {
	for _, do := range []func(*World){
		func(w *World) { w.Fail("a promise") },
		func(w *World) { panic("an invariant") },
	} {
		w := NewWorld(7, 1, &Lines{})
		w.Line("a line")
		res := w.Run(func() { do(&w) })
		if res.Seed != 7 || res.Failure == "" || len(w.Lines.Last()) != 1 {
			t.Errorf("result = %+v, want a failure for seed 7 and one logged line", res)
		}
	}
}

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }
