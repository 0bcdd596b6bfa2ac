package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strings"

	"github.com/assent-tx/assent/internal/bench"
)

// checkArrivals rejects the flags that need, or do not apply to, a fixed arrival rate.
func (c *benchCmd) checkArrivals() error {
	slow := c.ServiceTime != 0 || c.Workers != 0
	if len(c.Rate) == 0 {
		if slow {
			return errors.New("--service-time and --workers are for a fixed arrival rate: add --rate, such as --rate 3x")
		}
		return nil
	}
	switch {
	case c.Duration <= 0:
		return errors.New("--duration must be greater than 0")
	case c.Warmup < 0 || c.ServiceTime < 0 || c.Workers < 0:
		return errors.New("--warmup, --service-time and --workers must not be negative")
	case c.Workers > 0 && c.ServiceTime == 0:
		return errors.New("--workers needs the time that each call takes: add --service-time, such as 100ms")
	case c.Hot && c.Keys < 1:
		return errors.New("--hot needs a key: omit --keys")
	case len(c.DSN) > 0 && (slow || c.Hot):
		return errors.New("with --rate, --service-time, --workers and --hot apply only to HTTP participants: omit them, or --dsn")
	}
	return nil
}

func (c *benchCmd) runArrivals(ctx context.Context, cfg bench.Config) error {
	rates, err := bench.ParseRates(strings.Join(c.Rate, ", "))
	if err != nil {
		return &exitError{exitUsage, fmt.Errorf("--rate: %w", err)}
	}
	bottleneck := bench.Bottleneck{ServiceTime: c.ServiceTime, Workers: c.Workers, Hot: c.Hot}
	report, err := bench.RunArrivals(ctx, bench.ArrivalsConfig{Config: cfg, Bottleneck: bottleneck, Rates: rates}, os.Stderr)
	if len(report.Rows) == 0 {
		return err
	}
	return errors.Join(err, c.print(report, nil)) // partial results are worth printing
}
