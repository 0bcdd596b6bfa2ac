package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"strings"
	"sync"

	"github.com/assent-tx/assent/internal/bench"
)

// The chart of commits against offered load has its own data file, to which the page links.
const (
	overloadName      = "overload"
	overloadDataFile  = "docs/reference/overload.json"
	overloadChartFile = "docs/images/overload.svg"

	// The warm-up is twice the transactions' timeout, because a backlog only starts to abort them after that timeout.
	overloadCommand = "bench --output json --rate 0.5x,0.7x,1x,2x,3x,10x --warmup 20s --duration 30s "
	overloadTrial   = " --warmup 100ms --duration 500ms"
)

// bottlenecks has the chart's panels. The page describes them, so change both together.
var bottlenecks = []struct{ title, flags string }{
	{"Busy service", "--service-time 100ms --workers 8 --concurrency 32"},
	{"Hot key", "--service-time 20ms --hot --concurrency 8"},
}

type overloadResults struct {
	origin
	Curves []curve `json:"curves"`
}

type curve struct {
	Title string `json:"title"`
	bench.ArrivalsReport
}

// measureOverload measures all bottlenecks at the same time, since they mostly wait.
func measureOverload(ctx context.Context, p programs, from origin, trial, publish bool) error {
	fmt.Fprintln(os.Stderr, "==", overloadName)
	r := overloadResults{from, make([]curve, len(bottlenecks))}
	failures := make([]error, len(bottlenecks))
	var wg sync.WaitGroup
	for i, b := range bottlenecks {
		args := overloadCommand + b.flags
		if trial {
			args += overloadTrial
		}
		r.Curves[i].Title = b.title
		wg.Go(func() {
			cmd := exec.CommandContext(ctx, p.assent, strings.Fields(args)...)
			cmd.Stderr = os.Stderr
			output, err := cmd.Output()
			if err == nil {
				err = json.Unmarshal(output, &r.Curves[i].ArrivalsReport)
			}
			failures[i] = err
		})
	}
	wg.Wait()
	if err := errors.Join(failures...); err != nil {
		return fmt.Errorf("%s: %w", overloadName, err)
	}
	for _, c := range r.Curves {
		fmt.Fprint(os.Stdout, "\n", c.Title)
		c.Print(os.Stdout)
	}
	if !publish {
		return nil
	}
	return saveJSON(overloadDataFile, r)
}

func loadOverload() (*overloadResults, error) {
	data, err := os.ReadFile(overloadDataFile)
	if err != nil {
		return nil, err
	}
	r := &overloadResults{}
	if err := json.Unmarshal(data, r); err != nil {
		return nil, fmt.Errorf("%s: %w", overloadDataFile, err)
	}
	return r, nil
}
