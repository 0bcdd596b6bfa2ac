package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"sync/atomic"
	"time"

	"github.com/assent-tx/assent/internal/demo/ledger"
	"github.com/assent-tx/assent/internal/demo/shop"
	"github.com/assent-tx/assent/internal/testbed/localserver"
)

const (
	shopShards = 3
	// shopProblemsShown bounds the output, because one fault may cause a problem for each later order.
	shopProblemsShown = 20
)

// checkShopFlags checks the flags that belong to --full.
func (d *demoCmd) checkShopFlags() error {
	known := func(name string, kinds ...*shop.Kind) bool {
		return slices.ContainsFunc(kinds, func(k *shop.Kind) bool { return k.Name == name })
	}
	switch {
	case !d.Full && (d.Broker != "" || len(d.Without) > 0):
		return errors.New("--broker and --without need --full")
	case d.Broker != "" && !known(d.Broker, shop.Brokers...):
		return fmt.Errorf("--broker is %q: use nats, rabbitmq or kafka", d.Broker)
	case d.Broker != "" && slices.Contains(d.Without, d.Broker):
		return fmt.Errorf("--broker and --without both name %s", d.Broker)
	}
	for _, name := range d.Without {
		if !known(name, slices.Concat(shop.Databases, shop.Brokers)...) {
			return fmt.Errorf("--without is %q: use postgres, mysql, redis, nats, rabbitmq or kafka", name)
		}
	}
	return nil
}

// runShop is `assent demo --full`.
func (d *demoCmd) runShop(ctx context.Context, dir string, out io.Writer) error {
	logf := demoLogger(out)
	self, err := os.Executable()
	if err != nil {
		return err
	}
	parts, leftOut, err := d.shopParts(ctx)
	for _, p := range parts {
		defer p.Close()
	}
	for _, note := range leftOut {
		logf("%s", note)
	}
	if err != nil {
		return err
	}
	logf("starting %d servers, their agents and the coordinator", len(parts))
	s, err := shop.Open(ctx,
		shop.Config{Binary: self, Dir: dir, Parts: parts, Payment: true, Customers: d.Accounts, Nodes: d.Nodes, Shards: shopShards})
	if err != nil {
		return fmt.Errorf("%w\nUse --without to leave out a server that does not work", err)
	}
	defer s.Close()
	for _, n := range s.Cluster.Nodes {
		logf("node %s: process %d at %s", n.Name, n.Pid(), n.URL)
	}
	for _, p := range parts {
		logf("%s at %s, behind `assent agent %s`: each order %s", p.Server.Name, p.Server.Address, p.Name, p.Role)
	}
	logf("a payment provider over HTTP: each order charges a card, and is refunded if it aborts")

	if err := d.loadShop(ctx, s, logf); err != nil {
		return err
	}
	logf("waiting until all events are published and nothing is open")
	if err := s.Settle(ctx, demoStallTimeout); err != nil {
		return err
	}
	snapshot, err := s.Snapshot(ctx)
	if err != nil {
		return err
	}
	return reportShop(snapshot, out, logf)
}

// shopParts configures each database that is installed, and one broker. It returns notes about the servers that
// it left out. The caller must close the parts, even after an error.
func (d *demoCmd) shopParts(ctx context.Context) (parts []*shop.Part, leftOut []string, err error) {
	var missingBrokers []string
	for _, kind := range slices.Concat(shop.Databases, shop.Brokers) {
		if slices.Contains(d.Without, kind.Name) || kind.IsBroker() && d.Broker != "" && d.Broker != kind.Name {
			continue
		}
		p, err := kind.New(ctx, localserver.Options{Unprivileged: true})
		note := fmt.Sprintf("left out %s, which is not installed; to get it: %s", kind.Product, kind.Install)
		switch missing := errors.Is(err, localserver.ErrNotInstalled); {
		case missing && kind.Name == d.Broker:
			return parts, leftOut, fmt.Errorf("%s is %w; to get it: %s", kind.Product, err, kind.Install)
		case missing && kind.IsBroker():
			missingBrokers = append(missingBrokers, note)
		case missing:
			leftOut = append(leftOut, note)
		case err != nil:
			return parts, leftOut, fmt.Errorf("%s: %w", kind.Product, err)
		default:
			parts = append(parts, p)
		}
		if err == nil && kind.IsBroker() {
			missingBrokers = nil // one is enough
			break
		}
	}
	if len(parts) == 0 || parts[0].IsBroker() {
		err = errors.New("--full needs at least one of PostgreSQL, MariaDB, MySQL, Redis and Valkey; without --full, the demo needs nothing")
	}
	return parts, append(leftOut, missingBrokers...), err
}

// loadShop places orders until --transfers is reached and every victim has been killed.
func (d *demoCmd) loadShop(ctx context.Context, s *shop.Shop, logf func(string, ...any)) error {
	var killing atomic.Bool
	killing.Store(true)
	load := s.NewLoad(d.Clients)
	load.Transfers, load.More = d.Transfers, killing.Load
	ctx, stop := cancelOnStall(ctx, demoStallTimeout, load.Committed.Load)
	defer stop()
	done := make(chan error, 1)
	go func() {
		done <- s.Run(ctx, load, 0)
		if killing.Load() {
			stop() // the load has failed
		}
	}()
	killErr := d.killShop(ctx, s, load, logf)
	killing.Store(false)
	if killErr != nil {
		stop()
	}
	progress := time.NewTicker(progressInterval(os.Stdout, 2*time.Second))
	defer progress.Stop()
	for {
		select {
		case <-progress.C:
			logf("%d of %d orders", load.Committed.Load()+load.Aborted.Load(), d.Transfers)
		case err := <-done:
			return errors.Join(killErr, err, context.Cause(ctx))
		}
	}
}

// killShop kills and restarts the leader --kills times, and in between each agent and each server once. Orders
// must commit before each kill, and after the last.
func (d *demoCmd) killShop(ctx context.Context, s *shop.Shop, load *ledger.Load, logf func(string, ...any)) error {
	crash := func(name string, kill func(), start func() error) func() error {
		return func() error {
			kill()
			down := time.Now()
			logf("KILLED %s (SIGKILL)", name)
			if err := start(); err != nil {
				return fmt.Errorf("restart %s: %w", name, err)
			}
			logf("%s is back after %d ms", name, time.Since(down).Milliseconds())
			return nil
		}
	}
	var kills []func() error
	for i := 0; d.Kills > 0 && i < max(d.Kills, len(s.Parts)); i++ {
		if i < d.Kills {
			kills = append(kills, func() error { return d.killLeader(ctx, s.Cluster.Nodes, logf) })
		}
		if i < len(s.Parts) {
			p := s.Parts[i]
			kills = append(kills,
				crash("the agent of "+p.Server.Name, p.Agents[0].Kill, func() error { return s.StartAgent(ctx, p, p.Agents[0]) }),
				crash(p.Server.Name, p.Server.Kill, func() error { return p.Start(ctx) }))
		}
	}
	for _, kill := range append(kills, func() error { return nil }) {
		for before, wait := load.Committed.Load(), d.Every; load.Committed.Load() < before+int64(d.Clients); wait = 20 * time.Millisecond {
			select {
			case <-ctx.Done():
				return ctx.Err()
			case <-time.After(wait):
			}
		}
		logf("%d orders committed, %d aborted", load.Committed.Load(), load.Aborted.Load())
		if err := kill(); err != nil {
			return err
		}
	}
	return nil
}

// reportShop prints the result of the audit, and returns an error if it failed.
func reportShop(snapshot *shop.Snapshot, out io.Writer, logf func(string, ...any)) error {
	r := snapshot.Audit()
	logf("%d orders committed, %d were refused, %d aborted for other reasons; %d cards declined, %d charges refunded",
		r.Committed, r.Aborted-r.Failed, r.Failed, r.Declined, r.Refunded)
	if snapshot.Stream != nil {
		logf("a consumer received %d events, and %d repeats", r.Events, r.Repeats)
	}
	for _, problem := range r.Problems[:min(len(r.Problems), shopProblemsShown)] {
		fmt.Fprintln(out, "WRONG:", problem)
	}
	if len(r.Problems) > 0 {
		return fmt.Errorf("the audit found %d inconsistencies", len(r.Problems))
	}
	if r.Aborted == 0 {
		return errors.New("the demo was inconclusive: no order was refused; increase --transfers")
	}
	logf("audit passed: every order is in all databases and paid, or in none and not paid, as reported to its client;")
	if snapshot.Stream != nil {
		logf("the consumer has the events of the committed orders and no others, each customer's in commit order;")
	}
	logf("nothing is prepared or reserved, and no lock is left")
	return nil
}
