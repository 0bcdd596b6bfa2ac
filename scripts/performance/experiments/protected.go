package experiments

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"

	"github.com/assent-tx/assent/internal/bench"
)

// Protection selects the security features whose cost runProtected measures.
type Protection struct {
	TLS   bool `json:"tls"`   // from clients, between nodes, and to participants
	Token bool `json:"token"` // clients authenticate, and participants verify the signature of each call

	plainCalls bool // disables TLS to participants only
}

// ProtectedReport compares a coordinator with and without protection. Its reports do not include a floor.
type ProtectedReport struct {
	Protection
	Plain     *bench.Report `json:"plain"`
	Protected *bench.Report `json:"protected"`
	Ratio     float64       `json:"ratio_to_plain"` // the median of Ratios
	Ratios    []float64     `json:"ratios"`         // protected rate divided by plain rate, in each round

	// Own is like Protected, but without TLS to participants, which depends on how they are registered. It
	// isolates the cost of securing the coordinator. It is nil unless both TLS and tokens are measured.
	Own       *bench.Report `json:"http_participants,omitempty"`
	OwnRatio  float64       `json:"http_participants_ratio,omitempty"`
	OwnRatios []float64     `json:"http_participants_ratios,omitempty"`
}

// runProtected alternately measures a coordinator with the given protection and one without. Each has its
// own participants.
func runProtected(ctx context.Context, cfg bench.Config, p Protection, progress io.Writer) (*ProtectedReport, error) {
	if !p.TLS && (!p.Token || cfg.Nodes > 1) {
		return nil, errors.New("nothing to measure without -tls, except -token on one node")
	}
	side := func(p Protection, measure func(*bench.Harness) error) (err error) {
		cfg := cfg
		if cfg.Dir, err = scratchDir(); err != nil {
			return err
		}
		defer os.RemoveAll(cfg.Dir)
		if err := protect(&cfg, p); err != nil {
			return err
		}
		return bench.WithHarness(ctx, cfg, measure)
	}
	r := &ProtectedReport{Protection: p}
	err := side(Protection{}, func(plain *bench.Harness) error {
		return side(p, func(protected *bench.Harness) error {
			if !p.TLS || !p.Token {
				return r.measure(ctx, cfg.Rounds, progress, plain, protected)
			}
			return side(Protection{TLS: true, Token: true, plainCalls: true}, func(own *bench.Harness) error {
				return r.measure(ctx, cfg.Rounds, progress, plain, protected, own)
			})
		})
	})
	return r, err
}

// measure runs the rounds and fills in the report. sides are Plain, Protected and optionally Own, in order.
func (r *ProtectedReport) measure(ctx context.Context, rounds int, progress io.Writer, sides ...*bench.Harness) error {
	for _, h := range sides {
		if err := h.WarmUp(ctx); err != nil {
			return err
		}
	}
	series := make([]bench.Series, len(sides))
	for i := range rounds {
		for k := range sides {
			turn := (i + k) % len(sides) // rotate which side goes first
			if err := series[turn].Measure(ctx, sides[turn], bench.Load{}); err != nil {
				return err
			}
		}
		without, with := series[0].Round(i).TxnPerSecond, series[1].Round(i).TxnPerSecond
		fmt.Fprintf(progress, "round %d of %d: %7.0f txn/s protected, %7.0f plain, ratio %.2f\n", i+1, rounds, with, without, with/without)
	}
	r.Plain, r.Protected = series[0].Report(), series[1].Report()
	r.Ratio, r.Ratios = series[1].Ratio(&series[0])
	if len(sides) > 2 {
		r.Own = series[2].Report()
		r.OwnRatio, r.OwnRatios = series[2].Ratio(&series[0])
	}
	return nil
}

// Print writes the report in human-readable form.
func (r *ProtectedReport) Print(w io.Writer) {
	name := "TLS, tokens, signed calls"
	if !r.Token {
		name = "TLS"
	} else if !r.TLS {
		name = "tokens, signed calls"
	}
	p := r.Plain
	fmt.Fprintf(w, "\n%d clients, %d participants; %d nodes, %d shards; medians of %d rounds\n",
		p.Concurrency, p.Branches, p.Nodes, p.Shards, p.Rounds)
	fmt.Fprintf(w, "%-26s %8s %8s %8s   CPU per transaction: coordinator, participants, clients\n", "", "txn/s", "p50 ms", "p99 ms")
	row := func(name string, x *bench.Report) {
		fmt.Fprintf(w, "%-26s %8.0f %8.2f %8.2f   %.0f us, %.0f us, %.0f us\n",
			name, x.TxnPerSecond, x.P50, x.P99, x.CoordinatorCPU, x.ParticipantsCPU, x.ClientCPU)
	}
	row("plain", p)
	row(name, r.Protected)
	fmt.Fprintf(w, "%-26s %8.2f   rounds: %v\n", "ratio_to_plain", r.Ratio, r.Ratios)
	if r.Own != nil {
		row("same, http participants", r.Own)
		fmt.Fprintf(w, "%-26s %8.2f   rounds: %v\n", "http_participants_ratio", r.OwnRatio, r.OwnRatios)
	}
}
