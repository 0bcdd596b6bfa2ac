//go:build deep

package bench

import (
	"math"
	"regexp"
	"strings"
	"testing"
	"time"
)

func TestCostsOfATransactionExcludeIdleWork(t *testing.T) {
	const nodes = 2
	idle, inBurst, alone := Work{80_000, 1, 4000}, Work{500, 0.25, 2000}, Work{5000, 7, 9000}
	after := func(r reading, seconds, transactions float64, each Work) reading {
		r.Work = r.minus(idle.times(-seconds)).minus(each.times(-transactions))
		r.at = r.at.Add(time.Duration(seconds) * time.Second)
		return r
	}
	start := reading{Work: Work{1e6, 300, 1e6}, at: time.Now(), nodeBytes: []float64{4e5, 6e5}, terms: 4}
	idled := after(start, 4, 0, Work{})
	idled.nodeBytes = []float64{4e5 + 4*3000, 6e5 + 4*1000}
	burst := after(idled, 3, bursts*burstPerNode*nodes, inBurst)
	single := after(burst, 2, singles, alone)
	single.terms++

	c := costsOf(start, idled, burst, single)
	for name, off := range map[string]Work{"idle": c.Idle.minus(idle.times(1.0 / nodes)), "burst": c.Burst.minus(inBurst), "single": c.Single.minus(alone)} {
		if math.Abs(off.CPUUs)+math.Abs(off.Appends)+math.Abs(off.Bytes) > 1e-6 {
			t.Errorf("%s is off by %+v", name, off)
		}
	}
	if want := inBurst.CPUUs + 3*idle.CPUUs/(bursts*burstPerNode*nodes); c.GrossBurstCPUUs != want {
		t.Errorf("with the idle work, a transaction takes %v us, want %v", c.GrossBurstCPUUs, want)
	}
	starved := burst
	starved.at = starved.at.Add(time.Hour)
	if us := costsOf(start, idled, starved, single).Burst.CPUUs; us != 0 {
		t.Errorf("on a starved machine, a transaction takes %v us, want 0", us)
	}
	c.RepeatedCalls = 17
	var out strings.Builder
	(&Scaling{ScaleOut: []*Costs{c}}).Print(&out)
	for _, want := range []string{`of a core .* 4\.0 `, `busiest node .* 3 `, `in a burst: CPU .* 500 `, `Repeated calls .* 17 `, `Elections .* 1 `} {
		if !regexp.MustCompile(want).MatchString(out.String()) {
			t.Errorf("no %q in\n%s", want, out.String())
		}
	}
}
