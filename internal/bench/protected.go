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

// Protection selects the security features whose cost RunProtected measures.
type Protection struct {
	TLS   bool `json:"tls"`   // from clients, between nodes, and to participants
	Token bool `json:"token"` // clients authenticate, and participants verify the signature of each call

	plainCalls bool // disables TLS to participants only
}

// ProtectedReport is the result of RunProtected. Its reports do not include a floor.
type ProtectedReport struct {
	Protection
	Plain     *Report   `json:"plain"`
	Protected *Report   `json:"protected"`
	Ratio     float64   `json:"ratio_to_plain"` // the median of Ratios
	Ratios    []float64 `json:"ratios"`         // protected rate divided by plain rate, in each round

	// Own is like Protected, but without TLS to participants, which depends on how they are registered. It
	// isolates the cost of securing the coordinator. It is nil unless both TLS and tokens are measured.
	Own       *Report   `json:"http_participants,omitempty"`
	OwnRatio  float64   `json:"http_participants_ratio,omitempty"`
	OwnRatios []float64 `json:"http_participants_ratios,omitempty"`
}

// RunProtected alternately measures a coordinator with the given protection and one without. Each has its
// own participants.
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
		return withCoordinator(ctx, cfg, measure)
	}
	r := &ProtectedReport{Protection: p}
	err := side(Protection{}, func(plain *run) error {
		return side(p, func(protected *run) error {
			if !p.TLS || !p.Token {
				return r.measure(ctx, progress, &comparisonSide{b: plain}, &comparisonSide{b: protected})
			}
			return side(Protection{TLS: true, Token: true, plainCalls: true}, func(own *run) error {
				return r.measure(ctx, progress, &comparisonSide{b: plain}, &comparisonSide{b: protected}, &comparisonSide{b: own})
			})
		})
	})
	return r, err
}

// comparisonSide accumulates the rounds of one side of the comparison.
type comparisonSide struct {
	b      *run
	rounds []round
	used   resourceUsage
	total  int
}

// measureRound measures one round. It ends with the audit, so that no commits spill into another side's turn.
func (t *comparisonSide) measureRound(ctx context.Context) error {
	start, err := t.b.usage(ctx)
	if err != nil {
		return err
	}
	txns, err := t.b.transactions(ctx, t.b.cfg.Duration/time.Duration(t.b.cfg.Rounds))
	if err != nil {
		return err
	}
	if len(txns.latencies) == 0 {
		return errors.New("no transaction was committed in a whole round")
	}
	end, err := t.b.usage(ctx)
	if err != nil {
		return err
	}
	t.used.add(end.minus(start))
	t.rounds, t.total = append(t.rounds, round{txns: txns}), t.total+len(txns.latencies)
	return t.b.work.audit(ctx, t.total)
}

func (t *comparisonSide) report() *Report { return t.b.report(t.rounds, t.used, t.total) }

// ratios returns the rate of t divided by that of to, for each round.
func (t *comparisonSide) ratios(to *comparisonSide) (list []float64) {
	for i := range t.rounds {
		list = append(list, math.Round(t.rounds[i].txns.rate()/to.rounds[i].txns.rate()*1000)/1000)
	}
	return list
}

// measure runs the rounds and fills in the report. sides are Plain, Protected and optionally Own, in order.
func (r *ProtectedReport) measure(ctx context.Context, progress io.Writer, sides ...*comparisonSide) error {
	rounds := sides[0].b.cfg.Rounds
	for _, t := range sides {
		if err := t.b.warmUp(ctx); err != nil {
			return fmt.Errorf("warm-up: %w", err)
		}
	}
	for i := range rounds {
		for k := range sides { // rotate which side goes first
			if err := sides[(i+k)%len(sides)].measureRound(ctx); err != nil {
				return err
			}
		}
		without, with := sides[0].rounds[i].txns.rate(), sides[1].rounds[i].txns.rate()
		fmt.Fprintf(progress, "round %d of %d: %7.0f txn/s protected, %7.0f plain, ratio %.2f\n", i+1, rounds, with, without, with/without)
	}
	r.Plain, r.Protected, r.Ratios = sides[0].report(), sides[1].report(), sides[1].ratios(sides[0])
	if len(sides) > 2 {
		r.Own, r.OwnRatios = sides[2].report(), sides[2].ratios(sides[0])
	}
	r.Ratio, r.OwnRatio = median(r.Ratios), median(r.OwnRatios)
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
	fmt.Fprintf(w, "\n%d clients, %d %s; %d nodes, %d shards; medians of %d rounds\n",
		p.Concurrency, p.Branches, shapeOf(p.Branches, p.Actions).branches, p.Nodes, p.Shards, p.Rounds)
	fmt.Fprintf(w, "%-26s %8s %8s %8s   CPU per transaction: coordinator, participants, clients\n", "", "txn/s", "p50 ms", "p99 ms")
	row := func(name string, x *Report) {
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
