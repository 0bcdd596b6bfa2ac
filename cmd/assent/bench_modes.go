package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"

	"github.com/assent-tx/assent/internal/bench"
)

// benchFlag is a flag, and whether it was given.
type benchFlag struct {
	name string
	set  bool
}

// benchMode is a measurement that a flag selects.
type benchMode struct {
	flag       benchFlag
	excludes   []benchFlag
	standalone bool // it starts its own coordinator and participants
	run        func(context.Context, bench.Config) error
}

// modes lists the measurements. If several are selected that do not exclude each other, the first one runs.
func (c *benchCmd) modes() []benchMode {
	var (
		scaling      = benchFlag{"--scaling", c.Scaling}
		contention   = benchFlag{"--contention", c.Contention}
		payments     = benchFlag{"--payments", len(c.Payments) > 0}
		orders       = benchFlag{"--orders", len(c.Orders) > 0}
		broker       = benchFlag{"--participants " + c.Participants, bench.IsQueue(c.Participants)}
		rate         = benchFlag{"--rate", len(c.Rate) > 0}
		actions      = benchFlag{"--actions", c.Actions}
		url          = benchFlag{"--url", c.URL != ""}
		dsn          = benchFlag{"--dsn", len(c.DSN) > 0}
		participants = benchFlag{"--participants", c.Participants != "http"}
		keys         = benchFlag{"--keys", c.Keys != 1}
	)
	return []benchMode{
		{flag: scaling, run: c.runScaling},
		{flag: contention, run: c.runContention, standalone: true},
		{flag: orders, run: c.runOrders, excludes: []benchFlag{payments, rate, actions, url, keys, scaling, contention}},
		{flag: payments, run: c.runPayments, excludes: []benchFlag{url, keys, scaling, contention}},
		{flag: broker, run: c.runQueue, excludes: []benchFlag{scaling, url}},
		{flag: rate, run: c.runTransactions, excludes: []benchFlag{payments, broker, scaling, contention}},
		{flag: actions, run: c.runTransactions, excludes: []benchFlag{dsn, participants, scaling, contention}},
	}
}

// selectMode returns the measurement that the flags select, unless they conflict.
func (c *benchCmd) selectMode() (benchMode, error) {
	selected := benchMode{run: c.runTransactions}
	for _, mode := range c.modes() {
		if !mode.flag.set {
			continue
		}
		for _, other := range mode.excludes {
			if other.set {
				return mode, fmt.Errorf("%s is a separate measurement: omit %s", mode.flag.name, other.name)
			}
		}
		if !selected.flag.set {
			selected = mode
		}
	}
	usesServers := c.URL != "" || len(c.DSN) > 0 || c.Participants != "http"
	if selected.standalone && usesServers {
		return selected, errors.New(selected.flag.name + " starts its own coordinator and participants: omit --url, --dsn and --participants")
	}
	return selected, nil
}

func (c *benchCmd) runTransactions(ctx context.Context, cfg bench.Config) error {
	switch {
	case c.Participants != "http" && len(c.DSN) == 0:
		return &exitError{exitUsage, errors.New("--participants " + c.Participants + " needs databases: specify --dsn once for each participant")}
	case len(c.Rate) > 0:
		return c.runArrivals(ctx, cfg)
	}
	return c.print(bench.Run(ctx, cfg, os.Stderr))
}

func (c *benchCmd) runScaling(ctx context.Context, cfg bench.Config) error {
	report, err := bench.RunScaling(ctx, cfg.Binary, c.Dir, c.Tables, os.Stderr)
	return errors.Join(err, c.printPartial(report, len(report.ScaleOut)+len(report.Rows)))
}

func (c *benchCmd) runContention(ctx context.Context, cfg bench.Config) error {
	cfg = bench.Config{Binary: cfg.Binary, Dir: c.Dir, Nodes: c.Nodes, Shards: c.Shards, Concurrency: cfg.Concurrency, Duration: c.Duration}
	report, err := bench.RunContention(ctx, cfg, c.Tables, os.Stderr)
	return errors.Join(err, c.printPartial(report, len(report.Rows)))
}

// printPartial prints the rows that a benchmark has measured, even if it then failed.
func (c *benchCmd) printPartial(report interface{ Print(w io.Writer) }, rows int) error {
	if rows == 0 && c.Output != "json" {
		return nil
	}
	return c.print(report, nil)
}

func (c *benchCmd) runPayments(ctx context.Context, cfg bench.Config) error {
	payments := bench.PaymentsConfig{Config: cfg, Forms: c.Payments, Hot: c.Hot, Delay: c.Delay, Refuse: c.Refuse, ReadEvery: c.ReadEvery}
	if err := payments.Validate(); err != nil {
		return &exitError{exitUsage, err}
	}
	return c.print(bench.RunPayments(ctx, payments, os.Stderr))
}

func (c *benchCmd) runOrders(ctx context.Context, cfg bench.Config) error {
	orders := bench.OrdersConfig{Config: cfg, Forms: c.Orders, Pause: c.Pause, Hot: c.Hot}
	if err := orders.Validate(); err != nil {
		return &exitError{exitUsage, err}
	}
	return c.print(bench.RunOrders(ctx, orders, os.Stderr))
}

func (c *benchCmd) runQueue(ctx context.Context, cfg bench.Config) error {
	if err := readDSN("--outbox", &c.Outbox); err != nil {
		return err
	}
	cfg.DSNs = []string{strings.Join(c.DSN, ",")} // the flag's parser splits a list of hosts at its commas
	queue := bench.QueueConfig{Config: cfg, Outbox: c.Outbox, Update: c.Update, PollInterval: c.PollInterval}
	return c.print(bench.RunQueue(ctx, queue, os.Stderr))
}
