package experiments

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"sync/atomic"
	"time"

	assent "github.com/assent-tx/assent"
	"github.com/assent-tx/assent/internal/bench"
)

// Batching compares batched with unbatched calls, at each number of clients.
type Batching struct {
	Agent string         `json:"agent,omitempty"` // the kind of agent, if the participants were databases
	Rows  []*BatchingRow `json:"rows"`
}

// BatchingRow compares batched with unbatched calls at one number of clients.
type BatchingRow struct {
	Unbatched *BatchingSide `json:"unbatched"`
	Batched   *BatchingSide `json:"batched"`
	Ratio     float64       `json:"ratio_to_unbatched"` // the median of Ratios
	Ratios    []float64     `json:"ratios"`             // batched rate divided by unbatched rate, in each round
}

// BatchingSide holds the results of one side. Its report does not include a floor.
type BatchingSide struct {
	*bench.Report
	// EqualRSS is the coordinator's peak memory after a fixed number of transactions. Peaks at the end of a round
	// cannot be compared, because the faster side then retains more outcomes.
	EqualRSS      float64 `json:"coordinator_rss_mib_after_equal_work"`
	CallsPerBatch float64 `json:"calls_per_batch"` // to participants; 0 if there was no batch
}

const (
	batchingClients = 256
	// equalWorkPerClient is the number of transactions after which memory is compared.
	equalWorkPerClient = 40
)

// runBatching measures the same load with and without batching, at 1 and at 256 Go clients. Batching applies to
// their submissions and to the calls to participants. Each round starts new processes for both sides in turn, so
// that they can use the same databases.
func runBatching(ctx context.Context, cfg bench.Config, progress io.Writer) (*Batching, error) {
	result := &Batching{}
	if len(cfg.DSNs) > 0 {
		result.Agent = "postgres"
	}
	for _, clients := range []int{1, batchingClients} {
		cfg.Concurrency = clients
		unbatched, batched := &batchingRounds{cfg: cfg}, &batchingRounds{cfg: cfg, batched: true}
		for i := range cfg.Rounds {
			order := []*batchingRounds{unbatched, batched}
			if i%2 == 1 {
				slices.Reverse(order)
			}
			for _, side := range order {
				if err := side.measureRound(ctx); err != nil {
					return nil, err
				}
			}
			without, with := unbatched.Round(i).TxnPerSecond, batched.Round(i).TxnPerSecond
			fmt.Fprintf(progress, "%d clients, round %d of %d: %7.0f txn/s batched, %7.0f unbatched, ratio %.2f\n",
				clients, i+1, cfg.Rounds, with, without, with/without)
		}
		row := &BatchingRow{Unbatched: unbatched.side(), Batched: batched.side()}
		row.Ratio, row.Ratios = batched.Ratio(&unbatched.Series)
		result.Rows = append(result.Rows, row)
	}
	return result, nil
}

// batchingRounds accumulates the rounds of one side.
type batchingRounds struct {
	bench.Series
	cfg            bench.Config
	batched        bool
	equalRSS       []float64
	batches, calls float64
}

func (s *batchingRounds) side() *BatchingSide {
	return &BatchingSide{Report: s.Report(), EqualRSS: bench.Median(s.equalRSS), CallsPerBatch: s.calls / max(s.batches, 1)}
}

// measureRound starts a coordinator and its participants, and measures one round.
func (s *batchingRounds) measureRound(ctx context.Context) error {
	cfg := s.cfg
	cfg.BatchURL = s.batched
	if !s.batched {
		cfg.AgentFlags = []string{"--no-batch"} // agents in the coordinator's process are called directly
	}
	return bench.WithHarness(ctx, cfg, func(h *bench.Harness) error {
		client, err := assent.New(assent.Config{Endpoints: h.URLs(), DisableBatching: !s.batched})
		if err != nil {
			return err
		}
		defer client.Close()
		return s.measure(ctx, h, func(name string) error {
			_, err := client.Submit(ctx, assent.Submission{Operations: h.Operations(name), Decided: true})
			return err
		})
	})
}

// measure does the equal work, warms up, and then measures and audits a round.
func (s *batchingRounds) measure(ctx context.Context, h *bench.Harness, submit func(name string) error) error {
	var started atomic.Int64
	equalWork := func(name string) error {
		if started.Add(1) > int64(equalWorkPerClient*s.cfg.Concurrency) {
			return bench.ErrDone
		}
		return submit(name)
	}
	began := time.Now()
	if err := h.Run(ctx, bench.Load{Transact: equalWork}, time.Hour); err != nil {
		return err
	}
	rss, err := h.PeakMiB(ctx)
	if err != nil {
		return err
	}
	s.equalRSS = append(s.equalRSS, rss)
	load := bench.Load{Transact: submit}
	if err := h.Run(ctx, load, s.cfg.Warmup-time.Since(began)); err != nil {
		return fmt.Errorf("warm-up: %w", err)
	}
	if err := s.Measure(ctx, h, load); err != nil {
		return err
	}
	batches, errBatches := h.Metric(ctx, "assent_call_batches_total")
	calls, errCalls := h.Metric(ctx, "assent_batched_calls_total")
	s.batches, s.calls = s.batches+batches, s.calls+calls
	return errors.Join(errBatches, errCalls)
}

// Print writes the results in human-readable form.
func (r *Batching) Print(w io.Writer) {
	for _, row := range r.Rows {
		u, participants := row.Unbatched, "participants"
		if r.Agent != "" {
			participants = r.Agent + " databases"
		}
		fmt.Fprintf(w, "\n%d clients, %d %s; %d nodes, %d shards; medians of %d rounds\n",
			u.Concurrency, u.Branches, participants, u.Nodes, u.Shards, u.Rounds)
		fmt.Fprintf(w, "%-18s %8s %8s %8s %12s %13s %8s %7s %12s\n",
			"", "txn/s", "p50 ms", "p99 ms", "coordinator", "participants", "clients", "MiB", "calls/batch")
		line := func(name string, s *BatchingSide) {
			fmt.Fprintf(w, "%-18s %8.0f %8.2f %8.2f %9.0f us %10.0f us %5.0f us %7.0f %12.1f\n",
				name, s.TxnPerSecond, s.P50, s.P99, s.CoordinatorCPU, s.ParticipantsCPU, s.ClientCPU, s.EqualRSS, s.CallsPerBatch)
		}
		line("unbatched", u)
		line("batched", row.Batched)
		fmt.Fprintf(w, "%-18s %8.2f   rounds: %v\n", "ratio_to_unbatched", row.Ratio, row.Ratios)
	}
	fmt.Fprintf(w, "\nus: CPU time per transaction. MiB: the coordinator's peak after %d transactions per client.\n", equalWorkPerClient)
}
