//go:build deep

package e2e

import (
	"context"
	"encoding/json"
	"os/exec"
	"strings"
	"testing"
	"time"

	"github.com/assent-tx/assent/internal/bench"
	"github.com/assent-tx/assent/internal/test/support/pgtest"
)

// A short run commits, passes its audit and measures its floor. Speed is not asserted.
func TestBenchCommitsAndPassesItsAudit(t *testing.T) {
	binary := must(t, released) // built before the timeout starts
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	for _, flags := range [][]string{nil, {"--actions"}, {"--branches", "3", "--keys", "0", "--services", "5", "--open", "20"}} {
		args := append([]string{"bench", "--concurrency", "8", "--rounds", "2", "--duration", "400ms", "--warmup", "50ms", "--output", "json"}, flags...)
		cmd := exec.CommandContext(ctx, binary, args...)
		out, err := cmd.Output()
		if err != nil {
			t.Fatalf("%v: %v\n%s", args, err, out)
		}
		var r bench.Report
		if err := json.Unmarshal(out, &r); err != nil {
			t.Fatalf("%v\n%s", err, out)
		}
		for name, v := range map[string]float64{
			"transactions": float64(r.Transactions), "p50": r.P50, "ratio": r.RatioToFloor, "floor calls": r.FloorCalls, "floor appends": r.FloorAppends,
			"coordinator CPU": r.CoordinatorCPU, "appends": r.AppendsPerTxn, "commands": r.CommandsPerAppend, "fsyncs": r.FsyncsPerTxn, "memory": r.CoordinatorRSS,
		} {
			if v <= 0 {
				t.Errorf("%v: no %s in %s", flags, name, out)
			}
		}
	}
}

// Conflicting transactions all commit exactly once, across shards too, and their aborts are
// counted.
func TestBenchContentionCommitsOnceAndCountsAborts(t *testing.T) {
	binary := must(t, released) // built before the timeout starts
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer cancel()
	cmd := exec.CommandContext(ctx, binary, "bench", "--contention", "--concurrency", "8", "--shards", "2", "--duration", "800ms", "--output", "json")
	out, err := cmd.Output()
	if err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	var c bench.Contention
	if err := json.Unmarshal(out, &c); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	aborts := 0.0
	for _, r := range c.Rows {
		aborts += r.AbortsPerTxn
		if r.Transactions == 0 || r.RatioToAlone <= 0 || r.P50 <= 0 || r.P999 < r.P99 || r.LongestOverMean < 1 || r.Readers > 0 != strings.HasPrefix(r.Workload, "reader/") {
			t.Errorf("%+v", r)
		}
	}
	if len(c.Rows) != 7 || aborts == 0 {
		t.Errorf("%d workloads, %v aborts a commit in all: %s", len(c.Rows), aborts, out)
	}
}

// Transfers between two databases pass the audit, both through agents and in the hand-written
// baseline.
func TestBenchPostgresPassesItsAudit(t *testing.T) {
	for _, participants := range []string{"postgres", "postgres-agents"} {
		r := benchPostgres(t, "--participants", participants, "--concurrency", "4", "--rounds", "2", "--duration", "600ms", "--warmup", "100ms")
		if r.Transactions == 0 || r.RatioToFloor <= 0 || r.ParticipantsCPU > 0 != (participants == "postgres-agents") {
			t.Errorf("%s: %+v", participants, r)
		}
	}
}

func benchPostgres(t testing.TB, flags ...string) *bench.Report {
	t.Helper()
	for range 2 {
		flags = append(flags, "--dsn", pgtest.Start(t).DSN("postgres"))
	}
	return benchReport[bench.Report](t, flags...)
}

// benchReport runs `assent bench` and decodes its report.
func benchReport[T any](t testing.TB, flags ...string) *T {
	t.Helper()
	args := append([]string{"bench", "--output", "json"}, flags...)
	binary := must(t, released) // built before the timeout starts
	ctx, cancel := context.WithTimeout(context.Background(), 3*time.Minute)
	defer cancel()
	cmd := exec.CommandContext(ctx, binary, args...)
	var stderr strings.Builder
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		t.Fatalf("%v: %v\n%s%s", args, err, out, stderr.String())
	}
	r := new(T)
	if err := json.Unmarshal(out, r); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	return r
}

// Each bottleneck allows at most 50 commits a second. A slow machine only lowers that.
func TestBenchOffersMoreThanTheBottleneckCommits(t *testing.T) {
	for _, flags := range []string{"--service-time 10ms --hot", "--service-time 20ms --workers 1 --actions --dir " + t.TempDir() + "/new"} {
		r := benchReport[bench.ArrivalsReport](t, strings.Fields("--rate 3x --concurrency 4 --duration 1s --warmup 0s "+flags)...)
		if row := r.Rows[0]; r.Capacity > 50 || row.Committed == 0 || row.Committed >= row.Offered || !row.Audited {
			t.Errorf("%s: %+v", flags, r)
		}
	}
}

func TestBenchRejectsInvalidQuota(t *testing.T) {
	for _, flags := range []string{"--node-cpu=0.2", "--scaling --node-cpu=0.2", "--rate=1x --node-cpu=-1", "--rate=1x --node-cpu=0.001", "--rate=1x --node-cpu=NaN", "--rate=1x --node-cpu=1e9"} {
		out, err := exec.CommandContext(t.Context(), must(t, released), strings.Fields("bench "+flags)...).CombinedOutput()
		if err == nil || !strings.Contains(string(out), "--node-cpu") {
			t.Errorf("%s: got %v: %s, want an error that names --node-cpu", flags, err, out)
		}
	}
}
