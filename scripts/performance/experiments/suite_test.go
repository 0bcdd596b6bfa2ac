//go:build deep

package experiments

import (
	"testing"

	"github.com/assent-tx/assent/internal/bench"
)

// Each goal is evaluated against the runs that it names, and is missed when they get worse.
func TestSuiteEvaluatesGoals(t *testing.T) {
	s := Suite{Reports: map[string]*bench.Report{}}
	for _, r := range suiteRuns {
		s.Reports[r.name] = &bench.Report{
			RatioToFloor: 0.6, TxnPerSecond: 100, FloorTxnPerSecond: 160, P50: 1, P50ToFloor: 1.2, P99: 10, CoordinatorCPU: 100,
			CoordinatorRSS: 200, Keys: 1, Refused: 5,
		}
	}
	s.Reports["256 keys"].Keys, s.Reports["256 keys"].CoordinatorCPU = 128, 6400
	s.evaluateGoals()
	for i := range s.Goals {
		if !s.Goals[i].Kept() {
			t.Errorf("%+v", s.Goals[i])
		}
	}
	for name, worse := range map[string]func(r *bench.Report){
		"64 clients":             func(r *bench.Report) { r.RatioToFloor = 0.4 },
		"1 client":               func(r *bench.Report) { r.P50ToFloor = 1.6 },
		"10,000 open":            func(r *bench.Report) { r.CoordinatorCPU = 140 },
		"10,000 services":        func(r *bench.Report) { r.CoordinatorCPU = 140 },
		"256 keys":               func(r *bench.Report) { r.CoordinatorCPU = 128 * 140 },
		"full, no snapshots":     func(r *bench.Report) { r.CoordinatorRSS = 600 },
		"full, snapshots":        func(r *bench.Report) { r.P99 = 31 },
		"640 clients, 64 served": func(r *bench.Report) { r.TxnPerSecond = 79 },
		"640 clients":            func(r *bench.Report) { r.TxnPerSecond = 79 },
	} {
		good := *s.Reports[name]
		worse(s.Reports[name])
		s.evaluateGoals()
		missed := 0
		for i := range s.Goals {
			if !s.Goals[i].Kept() {
				missed++
			}
		}
		if missed != 1 {
			t.Errorf("%s made worse: %d goals are missed, want 1", name, missed)
		}
		*s.Reports[name] = good
	}
}
