package bench

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"os"
	"time"
)

// Protection is what one side of RunProtected has, and the other lacks.
type Protection struct {
	TLS   bool `json:"tls"`   // from clients, between nodes, and to participants
	Token bool `json:"token"` // clients log in, and participants check the signature of each call
}

// ProtectedReport is what RunProtected found. Its two reports have no floor.
type ProtectedReport struct {
	Protection
	Plain     *Report   `json:"plain"`
	Protected *Report   `json:"protected"`
	Ratio     float64   `json:"ratio_to_plain"` // the median of Ratios
	Ratios    []float64 `json:"ratios"`         // of the rates in each round
}

// RunProtected measures two coordinators in turns, each with participants of its own: one with a
// protection, one without.
func RunProtected(ctx context.Context, cfg Config, p Protection, progress io.Writer) (*ProtectedReport, error) {
	if cfg.Dir != "" {
		if err := os.MkdirAll(cfg.Dir, 0o700); err != nil {
			return nil, err
		}
	}
	side := func(p Protection, measure func(*run) error) (err error) {
		cfg := cfg
		if cfg.Dir, err = os.MkdirTemp(cfg.Dir, "assent-bench-"); err != nil {
			return err
		}
		defer os.RemoveAll(cfg.Dir)
		if cfg.secrets, err = newSecrets(cfg.Dir, p, cfg.Nodes); err != nil {
			return err
		}
		return within(ctx, cfg, measure)
	}
	r := &ProtectedReport{Protection: p}
	err := side(Protection{}, func(plain *run) error {
		return side(p, func(protected *run) error { return r.measure(ctx, plain, protected, progress) })
	})
	return r, err
}

// turns are those of one side.
type turns struct {
	b      *run
	rounds []round
	spent  use
	total  int
}

// take ends with the audit, so that no commit is left to run in the other side's time.
func (t *turns) take(ctx context.Context) error {
	start, err := t.b.usage(ctx)
	if err != nil {
		return err
	}
	txns, err := t.b.transactions(ctx, t.b.cfg.Duration/time.Duration(t.b.cfg.Rounds))
	if err != nil {
		return err
	}
	if len(txns.took) == 0 {
		return errors.New("no transaction was committed in a whole round")
	}
	end, err := t.b.usage(ctx)
	if err != nil {
		return err
	}
	t.spent.add(end.minus(start))
	t.rounds, t.total = append(t.rounds, round{txns: txns}), t.total+len(txns.took)
	return t.b.work.audit(ctx, t.total)
}

func (t *turns) report() *Report { return t.b.report(t.rounds, t.spent, t.total) }

func (r *ProtectedReport) measure(ctx context.Context, plain, protected *run, progress io.Writer) error {
	sides := []*turns{{b: plain}, {b: protected}}
	for _, t := range sides {
		if err := t.b.warmUp(ctx); err != nil {
			return fmt.Errorf("warm-up: %w", err)
		}
	}
	for i := range plain.cfg.Rounds {
		for k := range sides { // each goes first in every other round
			if err := sides[(i+k)%2].take(ctx); err != nil {
				return err
			}
		}
		without, with := sides[0].rounds[i].txns.rate(), sides[1].rounds[i].txns.rate()
		r.Ratios = append(r.Ratios, math.Round(with/without*1000)/1000)
		fmt.Fprintf(progress, "round %d of %d: %7.0f txn/s protected, %7.0f plain, ratio %.2f\n", i+1, plain.cfg.Rounds, with, without, with/without)
	}
	r.Plain, r.Protected, r.Ratio = sides[0].report(), sides[1].report(), median(r.Ratios)
	return nil
}

// Print writes the report for people.
func (r *ProtectedReport) Print(w io.Writer) {
	name := "TLS, tokens, signed calls"
	if !r.Token {
		name = "TLS"
	} else if !r.TLS {
		name = "tokens, signed calls"
	}
	p := r.Plain
	fmt.Fprintf(w, "\n%d clients, %d %s; %d nodes, %d shards; medians of %d rounds\n", p.Concurrency, p.Branches, shapeOf(p.Branches, p.Actions).branches, p.Nodes, p.Shards, p.Rounds)
	fmt.Fprintf(w, "%-26s %8s %8s %8s   CPU per transaction: coordinator, participants, clients\n", "", "txn/s", "p50 ms", "p99 ms")
	row := func(name string, x *Report) {
		fmt.Fprintf(w, "%-26s %8.0f %8.2f %8.2f   %.0f us, %.0f us, %.0f us\n", name, x.TxnPerSecond, x.P50, x.P99, x.CoordinatorCPU, x.ParticipantsCPU, x.ClientCPU)
	}
	row("plain", p)
	row(name, r.Protected)
	fmt.Fprintf(w, "%-26s %8.2f   rounds: %v\n", "ratio_to_plain", r.Ratio, r.Ratios)
}
