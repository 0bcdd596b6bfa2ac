package experiments

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"time"

	assent "github.com/assent-tx/assent"
	"github.com/assent-tx/assent/discovery"
	"github.com/assent-tx/assent/internal/bench"
	"github.com/assent-tx/assent/internal/core/txn"
	"github.com/assent-tx/assent/internal/testbed/serveproc"
)

// Idempotency compares transactions with and without idempotency keys.
type Idempotency struct {
	Goals []Goal `json:"goals"`

	Without *bench.Report `json:"without_keys"`
	With    *bench.Report `json:"with_keys"`
	Ratios  []float64     `json:"ratios"` // the rate with keys divided by the rate without, in each round

	Records        int     `json:"records"`
	BytesPerRecord float64 `json:"bytes_per_record"`
}

// runIdempotency compares transactions that each have a new idempotency key with transactions that have none, at a
// node whose archive starts with the given number of keys.
func runIdempotency(ctx context.Context, cfg bench.Config, records int, progress io.Writer) (*Idempotency, error) {
	if records < 1 || cfg.Nodes > 1 || cfg.Shards > 1 {
		return nil, errors.New("this measurement needs one node, one shard and at least one record")
	}
	dir, err := scratchDir()
	if err != nil {
		return nil, err
	}
	defer os.RemoveAll(dir)
	// The node forgets as fast as it commits, once the first ids are old enough to expire.
	cfg.Dir, cfg.ServeFlags = dir, []string{"--retention", "1s", "--history-bytes", "1TiB"}
	cfg.Warmup = max(cfg.Warmup, txn.WatermarkLagMs*time.Millisecond)

	node, err := serveproc.New(cfg.Binary, filepath.Join(dir, bench.CoordinatorDir), cfg.ServeFlags...)
	if err != nil {
		return nil, err
	}
	defer node.Kill()
	archive := Archive{Records: records, keyed: true}
	if err := startWithArchive(ctx, node, &archive, progress); err != nil {
		return nil, err
	}
	node.Terminate()

	r := &Idempotency{Records: records, BytesPerRecord: archive.BytesPerRecord}
	return r, bench.WithHarness(ctx, cfg, func(h *bench.Harness) error {
		if err := checkArchivedKey(ctx, h); err != nil {
			return err
		}
		return r.measure(ctx, h, cfg, progress)
	})
}

// checkArchivedKey returns an error unless the node rejects other work under the oldest key of its archive.
func checkArchivedKey(ctx context.Context, h *bench.Harness) error {
	client, err := assent.New(assent.Config{Endpoints: h.URLs()})
	if err != nil {
		return err
	}
	defer client.Close()
	_, err = client.Submit(ctx, assent.Submission{IdempotencyKey: new(archivedKey(1)), Operations: h.Operations("other-work")})
	if rejection, ok := errors.AsType[*assent.Error](err); ok && rejection.Reason == discovery.ReasonIdempotencyKeyConflict {
		return nil
	}
	return errors.Join(errors.New("the node does not know the keys in its archive"), err)
}

// measure alternates between rounds without and with keys. Each round starts with a warm-up, because an idle coordinator
// catches up on forgetting, and would then have nothing to forget during a short round.
func (r *Idempotency) measure(ctx context.Context, h *bench.Harness, cfg bench.Config, progress io.Writer) error {
	const stored = `assent_history_stored_total{source="log"}`
	var without, with bench.Series
	var archived float64
	for i := range cfg.Rounds {
		for _, keyed := range []bool{i%2 == 1, i%2 == 0} {
			series, load := &without, bench.Load{Keyed: keyed}
			if keyed {
				series = &with
			}
			if err := h.Run(ctx, load, cfg.Warmup); err != nil {
				return fmt.Errorf("warm-up: %w", err)
			}
			before, err := h.Metric(ctx, stored)
			if err != nil {
				return err
			}
			if err := series.Measure(ctx, h, load); err != nil {
				return err
			}
			after, err := h.Metric(ctx, stored)
			if err := errors.Join(err, h.Reset(ctx)); err != nil {
				return err
			}
			archived += after - before
		}
		fmt.Fprintf(progress, "round %d of %d: %7.0f txn/s, with keys %7.0f\n",
			i+1, cfg.Rounds, without.Round(i).TxnPerSecond, with.Round(i).TxnPerSecond)
	}
	r.Without, r.With = without.Report(), with.Report()
	if archived < float64(r.With.Transactions)/2 {
		return fmt.Errorf("only %.0f transactions were archived while %d committed: raise -duration", archived, r.With.Transactions)
	}
	goal := Goal{
		Name: "throughput with keys", Limit: 0.9, Least: true,
		From: fmt.Sprintf("%.0f txn/s at %.0f us each, without %.0f at %.0f us",
			r.With.TxnPerSecond, r.With.CoordinatorCPU, r.Without.TxnPerSecond, r.Without.CoordinatorCPU),
	}
	goal.Got, r.Ratios = with.Ratio(&without)
	r.Goals = []Goal{goal}
	return nil
}

// Print writes the report in human-readable form.
func (r *Idempotency) Print(w io.Writer) {
	fmt.Fprintln(w)
	printGoals(w, r.Goals)
	fmt.Fprintf(w, "the archive started with %d keys, at %.0f bytes on disk for each record\n", r.Records, r.BytesPerRecord)
}
