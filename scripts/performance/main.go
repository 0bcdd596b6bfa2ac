// Command performance measures the figures of docs/reference/performance.md. `make performance` runs it in the
// repository's root.
//
//	benchmarks.go --run.go--> output --figures.go--> performance.json (results.go) --> table.go, chart.go
//	overload.go --> overload.json --> overload_chart.go
//
// Usage:
//
//	performance                    replace all results
//	performance -resume            measure what today's run on this machine lacks, after a failure or an interruption
//	performance -update NAME...    replace the results of some benchmarks, on the machine of the saved run
//	performance NAME...            print the results of some benchmarks, or of "overload", without saving
//	performance -render            only write the table and the charts
//	performance -trial [NAME...]   check that benchmarks work, with short rounds and without saving
//	performance experiment NAME    run one of the measurements that `assent bench` lacks; -h lists them and their flags
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"os/signal"
	"slices"
	"syscall"

	"github.com/assent-tx/assent/internal/heapfloor"
	"github.com/assent-tx/assent/scripts/performance/experiments"
)

const (
	dataFile  = "docs/reference/performance.json"
	pageFile  = "docs/reference/performance.md"
	chartFile = "docs/images/performance.svg"
)

func main() {
	renderOnly := flag.Bool("render", false, "only write the table and the charts, from the saved results")
	trial := flag.Bool("trial", false, "use short rounds, and save nothing")
	resume := flag.Bool("resume", false, "complete the run that began today on this machine")
	update := flag.Bool("update", false, "replace only the results of the named benchmarks, and note their date")
	flag.Parse()
	var err error
	switch {
	case flag.Arg(0) == "experiment" && flag.NFlag() == 0:
		err = runExperiment(flag.Args()[1:])
	case (*renderOnly || *resume) && flag.NFlag()+flag.NArg() > 1:
		err = errors.New("-render and -resume take no other arguments")
	case *update && (*trial || flag.NArg() == 0 || slices.Contains(flag.Args(), overloadName)):
		err = errors.New("-update takes only the names of benchmarks in the tables")
	case *update:
		err = publishUpdate(context.Background(), flag.Args())
	case *renderOnly:
		err = render()
	case *trial || flag.NArg() > 0:
		err = printOnly(context.Background(), flag.Args(), *trial)
	default:
		err = publishRun(context.Background(), *resume)
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, "performance:", err)
		os.Exit(1)
	}
}

func runExperiment(args []string) error {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	go heapfloor.Keep(ctx, heapfloor.Node) // as the clients of `assent bench` do
	return experiments.Run(ctx, args, os.Stdout, os.Stderr)
}

// printOnly measures the named benchmarks, or all of them. It saves nothing.
func printOnly(ctx context.Context, names []string, trial bool) error {
	r, err := newResults()
	if err != nil {
		return err
	}
	if len(names) == 0 {
		names = append(r.missing(), overloadName)
	}
	return run(ctx, r, names, trial, false)
}

// publishRun starts or resumes a full run, and writes its results to the page.
func publishRun(ctx context.Context, resume bool) error {
	r, err := newResults()
	if err != nil {
		return err
	}
	start := r.begin
	if resume {
		start = r.resume
	}
	names, err := start()
	if err != nil {
		return err
	}
	if err := errors.Join(run(ctx, r, names, false, true), render()); err != nil {
		return fmt.Errorf("%w\ncomplete the run with `make performance ARGS=-resume`", err)
	}
	return nil
}

// publishUpdate measures the named benchmarks, and writes their results to the page beside those of the saved run.
func publishUpdate(ctx context.Context, names []string) error {
	saved, err := load(dataFile)
	if err != nil {
		return err
	}
	later, err := newResults()
	if err != nil {
		return err
	}
	if err := saved.update(later); err != nil { // rejects another machine before anything is measured
		return err
	}
	if err := run(ctx, later, names, false, false); err != nil {
		return err
	}
	if err := saved.update(later); err != nil {
		return err
	}
	if err := saved.save(dataFile); err != nil {
		return err
	}
	return render()
}

func run(ctx context.Context, r *results, names []string, trial, publish bool) error {
	selected, err := selectBenchmarks(names)
	if err != nil {
		return err
	}
	programs, err := build(ctx, len(selected) > 0)
	if err != nil {
		return err
	}
	execute := func(b benchmark) (string, error) { return programs.execute(ctx, b, trial) }
	save := func() error {
		if !publish {
			return nil
		}
		return r.save(dataFile)
	}
	err = measure(selected, r, execute, save, os.Stderr)
	fmt.Fprint(os.Stdout, "\n", table(r))
	if slices.Contains(names, overloadName) {
		err = errors.Join(err, measureOverload(ctx, programs, r.origin, trial, publish))
	}
	return err
}

// measure adds the figures of each benchmark to r, and saves them at once. A failed benchmark does not stop the others.
func measure(selected []benchmark, r *results, execute func(benchmark) (string, error), save func() error, progress io.Writer) error {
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
			r.Figures[b.name] = figures
			err = save()
		}
		if err != nil {
			fmt.Fprintf(progress, "%s\n%s failed: %v\n", output, b.name, err)
			failures = append(failures, fmt.Errorf("%s: %w", b.name, err))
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
	if err := errors.Join(os.WriteFile(pageFile, []byte(page), 0o644), os.WriteFile(chartFile, []byte(chart(r)), 0o644)); err != nil {
		return err
	}
	overload, err := loadOverload()
	if err != nil {
		return err
	}
	return os.WriteFile(overloadChartFile, []byte(overloadChart(overload)), 0o644)
}
