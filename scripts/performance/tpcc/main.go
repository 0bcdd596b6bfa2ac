// Command tpcc measures a mix of interactive transactions that resembles TPC-C, on two PostgreSQL databases. It runs the
// same transactions through Assent and through hand-written two-phase commit, in alternating rounds. It then audits both
// pairs of databases, and prints a report in JSON. `make performance ARGS=tpcc` runs it. With -one-shot, each transaction
// is a single request instead (one_shot.go).
//
//	                                   +--> coordinated.go --> a node with two agents --> orders, goods
//	main.go --> mix.go, operations.go -+                                                  (schema.go, audit.go)
//	                                   +--> by_hand.go ---------------------------------> orders, goods
package main

import (
	"context"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"math/rand/v2"
	"os"
	"os/signal"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/assent-tx/assent/internal/bench"
)

type config struct {
	binary, dsn      string
	size             size
	oneShot          bool
	clients, rounds  int
	duration, warmup time.Duration
}

// report has the medians of the rounds. scripts/performance reads it.
type report struct {
	Assent result `json:"assent"`
	ByHand result `json:"by_hand"`
}

type result struct {
	PerSecond float64 `json:"per_second"`
	CPUMs     float64 `json:"cpu_ms"` // of the server, the clients and the node, for each transaction
}

func main() {
	cfg := config{size: size{warehouses: 8, customers: 300, items: 10_000}}
	flag.StringVar(&cfg.binary, "assent", "", "the path of the assent binary")
	flag.StringVar(&cfg.dsn, "dsn", "", "the URL of a local PostgreSQL server without other work, on which four databases are created")
	flag.IntVar(&cfg.clients, "clients", 8, "the number of concurrent clients")
	flag.IntVar(&cfg.rounds, "rounds", 3, "the number of rounds of each system")
	flag.DurationVar(&cfg.duration, "duration", 15*time.Second, "the time for all rounds of one system")
	flag.DurationVar(&cfg.warmup, "warmup", 2*time.Second, "the time for which each system runs before the first round")
	flag.BoolVar(&cfg.oneShot, "one-shot", false, "send each transaction as a whole, and not in steps")
	flag.Parse()
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt)
	r, err := compare(ctx, cfg)
	stop()
	if err == nil {
		encoder := json.NewEncoder(os.Stdout)
		encoder.SetIndent("", "  ")
		err = encoder.Encode(r)
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, "tpcc:", err)
		os.Exit(1)
	}
}

// system is one way to run transactions.
type system struct {
	name      string
	databases databases
	oneShot   bool
	// transact runs work atomically, and returns once both databases have committed. It may run work several times.
	transact func(ctx context.Context, work func(session) error) error
	pids     []int // its processes, besides this one and the server's

	started   atomic.Uint64 // also the seed of the latest transaction, so that both systems get the same ones
	committed [kinds]atomic.Int64
}

func compare(ctx context.Context, cfg config) (report, error) {
	if cfg.binary == "" || cfg.dsn == "" || min(cfg.clients, cfg.rounds) < 1 {
		return report{}, errors.New("give -assent and -dsn, and at least one client and round")
	}
	meter, err := bench.NewCPUMeter(ctx, cfg.dsn)
	if err != nil {
		return report{}, err
	}
	coordinated, stopNode, err := startCoordinated(ctx, cfg)
	if err != nil {
		return report{}, err
	}
	defer stopNode()
	byHand, closePools, err := startByHand(ctx, cfg)
	if err != nil {
		return report{}, err
	}
	defer closePools()

	systems := []*system{coordinated, byHand}
	for _, s := range systems {
		if _, err := s.load(ctx, cfg, cfg.warmup); err != nil {
			return report{}, err
		}
	}
	rounds := map[*system][]result{}
	for range cfg.rounds {
		for _, s := range systems {
			r, err := s.round(ctx, cfg, meter)
			if err != nil {
				return report{}, err
			}
			fmt.Fprintf(os.Stderr, "%s: %.0f/s, %.2f ms of CPU time each\n", s.name, r.PerSecond, r.CPUMs)
			rounds[s] = append(rounds[s], r)
		}
	}
	err = errors.Join(coordinated.audit(ctx), byHand.audit(ctx))
	return report{Assent: medians(rounds[coordinated]), ByHand: medians(rounds[byHand])}, err
}

func (s *system) round(ctx context.Context, cfg config, meter bench.CPUMeter) (result, error) {
	before, err := meter.Used(s.pids...)
	if err != nil {
		return result{}, err
	}
	began := time.Now()
	transactions, err := s.load(ctx, cfg, cfg.duration/time.Duration(cfg.rounds))
	if err != nil {
		return result{}, err
	}
	elapsed := time.Since(began)
	after, err := meter.Used(s.pids...)
	n := float64(transactions)
	return result{PerSecond: n / elapsed.Seconds(), CPUMs: (after - before).Seconds() * 1000 / n}, err
}

// load runs transactions for the given time, and at least one for each client. It returns their number, which includes the
// orders that are rolled back on purpose.
func (s *system) load(ctx context.Context, cfg config, duration time.Duration) (uint64, error) {
	before, end := s.started.Load(), time.Now().Add(duration)
	errs := make([]error, cfg.clients)
	var clients sync.WaitGroup
	for i := range errs {
		clients.Go(func() {
			for first := true; errs[i] == nil && (first || time.Now().Before(end)); first = false {
				errs[i] = s.next(ctx, cfg.size)
			}
		})
	}
	clients.Wait()
	return s.started.Load() - before, errors.Join(errs...)
}

// next runs one transaction.
func (s *system) next(ctx context.Context, size size) error {
	seed := s.started.Add(1)
	kind := kindOf(seed)
	err := s.transact(ctx, func(tx session) error {
		t := terminal{tx, rand.New(rand.NewPCG(seed, 0)), size}
		if s.oneShot {
			return t.runInOneShot(ctx, kind)
		}
		return t.run(ctx, kind)
	})
	switch {
	case err == nil:
		s.committed[kind].Add(1)
	case !errors.Is(err, errUnknownItem):
		return fmt.Errorf("%s: %w", s.name, err)
	}
	return nil
}

func medians(rounds []result) result {
	var rates, times []float64
	for _, r := range rounds {
		rates, times = append(rates, r.PerSecond), append(times, r.CPUMs)
	}
	return result{PerSecond: median(rates), CPUMs: median(times)}
}

func median(values []float64) float64 {
	slices.Sort(values)
	return (values[(len(values)-1)/2] + values[len(values)/2]) / 2
}
