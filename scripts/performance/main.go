// Command performance measures the figures of docs/reference/performance.md. `make performance` runs it in the
// repository's root.
//
//	benchmarks.go --run.go--> output --figures.go--> performance.json (results.go) --> table.go, chart.go
//	overload.go --> overload.json --> overload_chart.go
//
// Usage:
//
//	performance                    replace all results
//	performance NAME...            repeat some benchmarks; the table marks rows from another day or machine
//	performance overload           measure only the chart of commits against offered load, on any machine
//	performance -render            only write the table and the charts
//	performance -trial [NAME...]   check that benchmarks work, with short rounds and without saving
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"slices"
)

const (
	dataFile  = "docs/reference/performance.json"
	pageFile  = "docs/reference/performance.md"
	chartFile = "docs/images/performance.svg"
)

func main() {
	renderOnly := flag.Bool("render", false, "only write the table and the charts, from the saved results")
	trial := flag.Bool("trial", false, "use short rounds, and save nothing")
	flag.Parse()
	var err error
	switch {
	case !*renderOnly:
		err = run(context.Background(), flag.Args(), *trial)
	case *trial || flag.NArg() > 0:
		err = errors.New("-render takes no other arguments")
	default:
		err = render()
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, "performance:", err)
		os.Exit(1)
	}
}

func run(ctx context.Context, names []string, trial bool) error {
	selected, err := selectBenchmarks(names)
	if err != nil {
		return err
	}
	r, err := newResults()
	if err != nil {
		return err
	}
	now := r.origin
	if len(names) > 0 && len(selected) > 0 && !trial {
		if err := r.resume(dataFile); err != nil {
			return err
		}
	}
	programs, err := build(ctx, len(selected) > 0)
	if err != nil {
		return err
	}
	execute := func(b benchmark) (string, error) { return programs.execute(ctx, b, trial) }
	save := func() error {
		if trial {
			return nil
		}
		return r.save(dataFile)
	}
	err = measure(selected, r, now, execute, save, os.Stderr)
	if len(selected) > 0 {
		fmt.Fprint(os.Stdout, "\n", table(r))
	}
	if len(names) == 0 || slices.Contains(names, overloadName) {
		err = errors.Join(err, measureOverload(ctx, programs, now, trial))
	}
	if trial {
		return err
	}
	return errors.Join(err, render())
}

// measure adds the figures of each benchmark to r, and saves them at once. A failed benchmark does not stop the others.
func measure(
	selected []benchmark, r *results, now origin, execute func(benchmark) (string, error), save func() error, progress io.Writer,
) error {
	var failures []error
	for i, b := range selected {
		fmt.Fprintf(progress, "== %s (%d of %d)\n", b.name, i+1, len(selected))
		var figures []figure
		output, err := execute(b)
		if err == nil {
			figures, err = b.parse(output)
		}
		if err == nil {
			err = b.check(figures)
		}
		if err == nil {
			r.set(b.name, figures, now)
			err = save()
		}
		if err != nil {
			fmt.Fprintf(progress, "%s\n%s failed: %v\n", output, b.name, err)
			failures = append(failures, fmt.Errorf("%s: %w; repeat it with `make performance ARGS=%[1]s`", b.name, err))
		}
	}
	return errors.Join(failures...)
}

// render writes the table and the charts from the data files.
func render() error {
	r, err := load(dataFile)
	if err != nil {
		return err
	}
	old, err := os.ReadFile(pageFile)
	if err != nil {
		return err
	}
	page, err := withTable(string(old), r)
	if err != nil {
		return err
	}
	overload, err := loadOverload()
	if err != nil {
		return err
	}
	return errors.Join(
		os.WriteFile(overloadChartFile, []byte(overloadChart(overload)), 0o644),
		os.WriteFile(pageFile, []byte(page), 0o644),
		os.WriteFile(chartFile, []byte(chart(r)), 0o644))
}
