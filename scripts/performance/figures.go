package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"regexp"
	"strings"
	"time"

	"github.com/assent-tx/assent/internal/bench"
	"github.com/assent-tx/assent/scripts/performance/experiments"
)

// figure is the measurement in one row.
type figure struct {
	Assent   float64 `json:"assent"`
	Baseline float64 `json:"baseline"`
}

// ratio is derived, so that it always agrees with the columns beside it.
func (f figure) ratio() float64 { return f.Assent / f.Baseline }

// fromJSON returns a parser for a report in JSON, which the test binary surrounds with its own lines.
func fromJSON[R any](pick func(*R) []figure) func(string) ([]figure, error) {
	return func(output string) ([]figure, error) {
		_, rest, _ := strings.Cut(output, "{\n")
		var report R
		if err := json.NewDecoder(strings.NewReader("{" + rest)).Decode(&report); err != nil {
			return nil, fmt.Errorf("read the report: %w", err)
		}
		return pick(&report), nil
	}
}

// orders picks a figure for each comparison. A form that the report lacks yields zero, which benchmark.check rejects.
func orders(comparisons []comparison) func(*bench.OrdersReport) []figure {
	return func(r *bench.OrdersReport) (figures []figure) {
		values := map[string]map[metric]float64{}
		for _, f := range r.Forms {
			values[f.Form] = map[metric]float64{rate: f.PerSecond, latency: f.P50, cpuTime: f.DatabaseCPU / 1000, statements: f.Statements}
		}
		for _, c := range comparisons {
			figures = append(figures, figure{values[c.form][c.metric], values[c.baselineForm][c.metric]})
		}
		return figures
	}
}

func payments(r *bench.PaymentsReport) (figures []figure) {
	for i := 1; i < len(r.Forms); i++ {
		figures = append(figures, figure{r.Forms[0].PerSecond, r.Forms[i].PerSecond})
	}
	return figures
}

func paymentsWithCPU(r *bench.PaymentsReport) []figure {
	figures := payments(r)
	for i := 1; i < len(r.Forms); i++ {
		figures = append(figures, figure{r.Forms[0].DatabaseCPU / 1000, r.Forms[i].DatabaseCPU / 1000})
	}
	return figures
}

// tpccReport is the output of the command in the folder tpcc.
type tpccReport map[string]struct {
	PerSecond float64 `json:"per_second"`
	CPUMs     float64 `json:"cpu_ms"`
}

func tpcc(r *tpccReport) []figure {
	assent, byHand := (*r)["assent"], (*r)["by_hand"]
	return []figure{{assent.PerSecond, byHand.PerSecond}, {assent.CPUMs, byHand.CPUMs}}
}

func floor(r *bench.Report) []figure {
	return []figure{{r.TxnPerSecond, r.FloorTxnPerSecond}}
}

func broker(r *bench.QueueReport) []figure {
	c := r.WithUpdate
	return []figure{{c.Assent.EventsPerSecond, c.Outbox.EventsPerSecond}, {c.Assent.DelayP50, c.Outbox.DelayP50}}
}

// byHandRate and byHandLatency use the variant that waits for every commit, as the loop does.
func byHandRate(r *experiments.ByHand) []figure {
	return []figure{{r.Completed.TxnPerSecond, r.Loop.TxnPerSecond}}
}

func byHandLatency(r *experiments.ByHand) []figure {
	return []figure{{r.Completed.P50, r.Loop.P50}}
}

func protection(r *experiments.ProtectedReport) []figure {
	return []figure{{r.Protected.TxnPerSecond, r.Plain.TxnPerSecond}}
}

func lookups(r *experiments.Lookups) []figure {
	return []figure{{r.Large.LookupP50, r.Small.LookupP50}}
}

func idempotency(r *experiments.Idempotency) []figure {
	return []figure{{r.With.TxnPerSecond, r.Without.TxnPerSecond}}
}

func batching(r *experiments.Batching) (figures []figure) {
	for _, row := range r.Rows {
		if row.Batched.Concurrency > 1 { // one client has nothing to batch
			figures = append(figures, figure{row.Batched.TxnPerSecond, row.Unbatched.TxnPerSecond})
		}
	}
	return figures
}

var (
	gapAfter  = regexp.MustCompile(`after the kill: p50 (\S+),`)
	gapBefore = regexp.MustCompile(`before the kill: p50 (\S+),`)
)

// failover parses the log of TestFailoverGap.
func failover(output string) ([]figure, error) {
	return pairs(output, gapAfter, gapBefore, func(s string) (float64, error) {
		d, err := time.ParseDuration(s)
		return float64(d.Milliseconds()), err
	})
}

// pairs compares each match of one pattern with the corresponding match of the other.
func pairs(output string, assent, baseline *regexp.Regexp, parse func(string) (float64, error)) (figures []figure, err error) {
	values, baselines := assent.FindAllStringSubmatch(output, -1), baseline.FindAllStringSubmatch(output, -1)
	if len(values) == 0 || len(values) != len(baselines) {
		return nil, fmt.Errorf("the output has %d results and %d baselines", len(values), len(baselines))
	}
	for i := range values {
		a, errA := parse(values[i][1])
		b, errB := parse(baselines[i][1])
		figures, err = append(figures, figure{a, b}), errors.Join(err, errA, errB)
	}
	return figures, err
}
