//go:build deep

package bench

import (
	"io"
	"strings"
	"testing"
	"time"

	"go.uber.org/goleak"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

func TestReportAggregatesRounds(t *testing.T) {
	took := func(ms ...int) (d []time.Duration) {
		for _, v := range ms {
			d = append(d, time.Duration(v)*time.Millisecond)
		}
		return d
	}
	b := &run{cfg: Config{Branches: 2, Rounds: 3}}
	r := b.report([]round{
		{txns: sample{latencies: took(1, 2), elapsed: time.Second}, floor: floor{txnRate: 4, callLatencies: took(1)}, ratio: 0.5},
		{txns: sample{latencies: took(3, 4, 5, 6), elapsed: time.Second}, floor: floor{txnRate: 5, callLatencies: took(1)}, ratio: 0.8},
		{txns: sample{latencies: took(9), elapsed: time.Second}, floor: floor{txnRate: 10, callLatencies: took(1)}, ratio: 0.1},
	}, resourceUsage{appends: 14, commands: 42, coordinatorUs: 700}, 7)
	if r.TxnPerSecond != 2 || r.RatioToFloor != 0.5 || r.P50 != 4 || r.P99 != 9 || r.AppendsPerTxn != 2 || r.CommandsPerAppend != 3 || r.CoordinatorCPU != 100 {
		t.Fatalf("%+v", r)
	}
	if want := 4.0 / 3; r.P50ToFloor != want {
		t.Fatalf("p50 to floor %v, want %v", r.P50ToFloor, want)
	}
}

func TestMetricIsParsedFromPrometheusText(t *testing.T) {
	text := []byte("# HELP a_total x\na_total 17\na_total_more 3\nb{x=\"1\"} 4\nc 1.5e3\n")
	for name, want := range map[string]float64{"a_total": 17, "a_total_more": 3, "c": 1500, "missing": 0} {
		if got := metric(text, name); got != want {
			t.Errorf("%s = %v, want %v", name, got, want)
		}
	}
}

// The documented tables exist, an unknown table is an error, and each transaction is sent to
// the leader of its home shard.
func TestScalingTablesExistAndRouteToShardLeaders(t *testing.T) {
	tables, runs := scalingRuns()
	if len(tables) != 8 {
		t.Errorf("%d tables: %q", len(tables), tables)
	}
	for table, list := range runs {
		for _, r := range list {
			var c Config
			if r.set(&c); c.Nodes == 0 || c.Shards+c.Services+c.Open == 0 {
				t.Errorf("%s, %s: %+v", table, r.name, c)
			}
		}
	}
	if _, err := RunScaling(t.Context(), "", t.TempDir(), "nodes of gold", io.Discard); err == nil || !strings.Contains(err.Error(), "registered services") {
		t.Errorf("unknown table: %v", err)
	}
	if _, err := Run(t.Context(), Config{URL: "http://127.0.0.1:1", Nodes: 3}, io.Discard); err == nil || !strings.Contains(err.Error(), "--url") {
		t.Errorf("several nodes together with --url: %v", err)
	}
	c := coordinator{urls: []string{"a", "b"}, shards: 2}
	id := NewID()
	if c.at(id) != "a" {
		t.Error("the default endpoint was not used before the leaders were looked up")
	}
	c.leaders.Store(&[]string{"x", "y"})
	if want := []string{"x", "y"}[id.Shard(2)]; c.at(id) != want {
		t.Errorf("%v is sent to %s, not to %s", id, c.at(id), want)
	}
	var out strings.Builder
	s := Scaling{Rows: []*ScalingRow{
		{tables[0], &Report{Shards: 1, TxnPerSecond: 100, CoordinatorCPU: 100, BusiestCPU: 80}},
		{tables[0], &Report{Shards: 4, TxnPerSecond: 200, CoordinatorCPU: 250, BusiestCPU: 60}},
		{tables[0], &Report{Shards: 8, TxnPerSecond: 340}}, // a gain of 1.70
	}}
	if s.Print(&out); strings.Count(out.String(), tables[0]) != 1 || !strings.Contains(out.String(), "2.50") || !strings.Contains(out.String(), "0.75") ||
		!strings.Contains(out.String(), "1.70") {
		t.Errorf("printed:\n%s", out.String())
	}
}

// An unknown workload is rejected before anything starts.
func TestUnknownWorkloadIsRejected(t *testing.T) {
	if _, err := RunContention(t.Context(), Config{}, "nobody", io.Discard); err == nil || !strings.Contains(err.Error(), "nobody") || !strings.Contains(err.Error(), "zipf/steps") {
		t.Errorf("got %v", err)
	}
}

// Each figure is printed under its heading.
func TestContentionReportPrintsEachFigure(t *testing.T) {
	var out strings.Builder
	c := Contention{Clients: 4, Shards: 1, Rows: []*ContentionRow{{Workload: "reader/once", RatioToAlone: 0.25, P999: 9.5, Readers: 3, ReaderLongest: 150}}}
	c.Print(&out)
	for _, want := range []string{"reader/once", "0.25", "9.5", "3 commits", "longest 150 ms"} {
		if !strings.Contains(out.String(), want) {
			t.Errorf("no %q in\n%s", want, out.String())
		}
	}
}

// The busiest node is the one with the largest total, which need not be the busiest in every round.
func TestBusiestNodeIsChosenByTotalOverRounds(t *testing.T) {
	at := func(nodeUs ...float64) resourceUsage { return resourceUsage{nodeUs: nodeUs} }
	var used resourceUsage
	used.add(at(1500, 300).minus(at(1000, 100)))
	used.add(at(1700, 1100).minus(at(1600, 400)))
	if got := (&run{}).report(nil, used, 10).BusiestCPU; got != 90 {
		t.Errorf("the busiest node used %v us per transaction, want 90", got)
	}
}
