//go:build deep

package e2e

import (
	"fmt"
	"strconv"
	"testing"

	"github.com/assent-tx/assent/internal/test/support/pgtest"
	"github.com/assent-tx/assent/scripts/performance/experiments"
)

// Both wait modes and the hand-written baseline commit exactly once and report measurements.
func TestBenchMeasuresTheHandWrittenBaseline(t *testing.T) {
	r := benchByHand(t, 4, "--rounds", "1", "--duration", "300ms", "--warmup", "50ms")
	for name, row := range map[string]*experiments.ByHandRow{"loop": &r.Loop, "decided": &r.Decided, "completed": &r.Completed} {
		if row.Transactions == 0 || row.TxnPerSecond <= 0 || row.P50 <= 0 || row.P50ToLoop <= 0 || row.RateToLoop <= 0 {
			t.Errorf("%s: %+v", name, row)
		}
	}
}

// BenchmarkByHand compares Assent with a hand-written loop, at several numbers of clients.
func BenchmarkByHand(b *testing.B) {
	for _, clients := range []int{1, 16, 64} {
		b.Run(fmt.Sprintf("%d_clients", clients), func(b *testing.B) {
			for b.Loop() {
				r := benchByHand(b, clients, "--rounds", "5", "--duration", "5s", "--warmup", "1s")
				b.ReportMetric(r.Loop.P50, "loop_p50_ms")
				b.ReportMetric(r.Loop.TxnPerSecond, "loop/s")
				for name, row := range map[string]*experiments.ByHandRow{"decided": &r.Decided, "completed": &r.Completed} {
					b.ReportMetric(row.P50, name+"_p50_ms")
					b.ReportMetric(row.P50ToLoop, name+"_p50_ratio")
					b.ReportMetric(row.RateToLoop, name+"_rate_ratio")
				}
			}
		})
	}
}

func benchByHand(t testing.TB, clients int, flags ...string) *experiments.ByHand {
	t.Helper()
	return experimentReport[experiments.ByHand](t, append([]string{"by-hand", "--concurrency", strconv.Itoa(clients), "--dsn", pgtest.Start(t).DSN("postgres")}, flags...)...)
}
