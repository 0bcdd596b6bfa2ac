package bench

import (
	"context"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"
)

// Scaling is the result of RunScaling: the same workload with increasing numbers of nodes, shards,
// services and open transactions.
type Scaling struct {
	ScaleOut []*Costs      `json:"scale_out,omitempty"`
	Rows     []*ScalingRow `json:"rows"`
}

// ScalingRow is one run.
type ScalingRow struct {
	Table  string  `json:"table"`
	Report *Report `json:"report"`
}

const (
	fewClients  = 4
	manyClients = 64
)

// scalingRun is one row of a table. set overrides the settings that all runs share.
type scalingRun struct {
	name string
	set  func(*Config)
}

func scalingRuns() (tables []string, runs map[string][]scalingRun) {
	runs = map[string][]scalingRun{}
	add := func(table, name string, set func(*Config)) {
		if len(runs[table]) == 0 {
			tables = append(tables, table)
		}
		runs[table] = append(runs[table], scalingRun{name, set})
	}
	for _, nodes := range []int{1, 3} {
		for _, clients := range []int{fewClients, manyClients} {
			table := fmt.Sprintf("shards: %d nodes, %d clients", nodes, clients)
			for _, shards := range []int{1, 4, 16} {
				add(table, fmt.Sprintf("%d shards", shards), func(c *Config) { c.Nodes, c.Shards, c.Concurrency = nodes, shards, clients })
			}
		}
	}
	for _, nodes := range []int{1, 3} {
		for _, services := range []int{10, 100, 1_000, 10_000} {
			add(fmt.Sprintf("registered services: %d nodes", nodes), fmt.Sprintf("%d services", services), func(c *Config) {
				c.Nodes, c.Services = nodes, services
			})
		}
		for _, open := range []int{1_000, 10_000, 100_000, 200_000} {
			add(fmt.Sprintf("open transactions: %d nodes", nodes), fmt.Sprintf("%d open", open), func(c *Config) { c.Nodes, c.Open = nodes, open })
		}
	}
	return tables, runs
}

// RunScaling measures how the cost of a transaction grows with the number of nodes, shards, services and
// open transactions. It produces the tables whose name contains only. On error
// it also returns the results so far.
func RunScaling(ctx context.Context, binary, dir, only string, progress io.Writer) (*Scaling, error) {
	s := &Scaling{}
	tables, runs := scalingRuns()
	all := append([]string{scaleOutTable}, tables...)
	if !slices.ContainsFunc(all, func(table string) bool { return strings.Contains(table, only) }) {
		return s, fmt.Errorf("no table matches %q: the tables are %q", only, all)
	}
	if strings.Contains(scaleOutTable, only) {
		for _, nodes := range []int{3, 6, 12} {
			fmt.Fprintf(progress, "%s: %d nodes\n", scaleOutTable, nodes)
			costs, err := countCosts(ctx, binary, dir, nodes)
			if err != nil {
				return s, fmt.Errorf("%s: %d nodes: %w", scaleOutTable, nodes, err)
			}
			s.ScaleOut = append(s.ScaleOut, costs)
		}
	}
	for _, table := range tables {
		if !strings.Contains(table, only) {
			continue
		}
		for _, r := range runs[table] {
			cfg := Config{
				Binary:      binary,
				Dir:         dir,
				Concurrency: manyClients,
				Branches:    2,
				Keys:        1,
				Payload:     64,
				Rounds:      3,
				Duration:    6 * time.Second,
				Warmup:      time.Second,
				NoFloor:     true,
			}
			r.set(&cfg)
			fmt.Fprintf(progress, "%s: %s\n", table, r.name)
			report, err := Run(ctx, cfg, io.Discard)
			if err != nil {
				return s, fmt.Errorf("%s: %s: %w", table, r.name, err)
			}
			s.Rows = append(s.Rows, &ScalingRow{table, report})
		}
	}
	return s, nil
}

// Print writes the tables in human-readable form. The columns marked x are relative to the table's first row,
// and gain to the previous row.
func (s *Scaling) Print(w io.Writer) {
	if len(s.ScaleOut) > 0 {
		printCosts(w, s.ScaleOut)
	}
	if len(s.Rows) == 0 {
		return
	}
	var table string
	var first, previous *Report
	for _, row := range s.Rows {
		r := row.Report
		if row.Table != table {
			table, first, previous = row.Table, r, r
			fmt.Fprintf(w, "\n%s\n%5s %6s %8s %7s %7s %5s %8s %8s %7s %8s %8s %7s %6s %10s %9s\n", table,
				"nodes", "shards", "services", "open", "txn/s", "gain", "p50 ms", "p99 ms", "CPU us", "appends",
				"commands", "fsyncs", "CPU x", "busiest us", "busiest x")
		}
		fmt.Fprintf(w, "%5d %6d %8d %7d %7.0f %5.2f %8.2f %8.2f %7.0f %8.2f %8.1f %7.2f %6.2f %10.0f %9.2f\n",
			r.Nodes, r.Shards, r.Services, r.Open, r.TxnPerSecond, r.TxnPerSecond/previous.TxnPerSecond,
			r.P50, r.P99, r.CoordinatorCPU, r.AppendsPerTxn, r.CommandsPerAppend,
			r.FsyncsPerTxn, r.CoordinatorCPU/first.CoordinatorCPU,
			r.BusiestCPU, r.BusiestCPU/first.BusiestCPU)
		previous = r
	}
	fmt.Fprintln(w, "\ngain: the rate relative to the previous row.\n"+
		"CPU: per transaction, across all nodes; busiest: at the node that used the most; "+
		"x: relative to the first row.\nappends, fsyncs: per transaction, across all nodes; commands: per append.")
}
