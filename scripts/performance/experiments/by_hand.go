package experiments

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strconv"
	"strings"
	"sync"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/assent-tx/assent/internal/bench"
)

// ByHand compares Assent with a hand-written two-phase commit loop.
type ByHand struct {
	Clients   int       `json:"clients"`
	Rounds    int       `json:"rounds"`
	Loop      ByHandRow `json:"loop"`
	Decided   ByHandRow `json:"decided"`   // the response is sent at the decision
	Completed ByHandRow `json:"completed"` // the response is sent when every participant has acknowledged
}

// ByHandRow holds the results of one variant. Ratios to the loop are computed within each round, and
// their median is reported.
type ByHandRow struct {
	Transactions int64   `json:"transactions"` // audited
	TxnPerSecond float64 `json:"txn_per_second"`
	P50          float64 `json:"p50_ms"`
	P99          float64 `json:"p99_ms"`
	P50ToLoop    float64 `json:"p50_to_loop"`
	RateToLoop   float64 `json:"rate_to_loop"`
}

// manualLoop is the two-phase commit that an application would implement without a coordinator. Its log
// is a PostgreSQL table with synchronous commits.
//
//	INSERT the work | prepare everywhere | UPDATE: decided | commit everywhere | UPDATE: done
type manualLoop struct {
	h        *bench.Harness
	branches int
	pool     *pgxpool.Pool
}

// runByHand alternately measures three variants, each for cfg.Duration: the hand-written loop,
// transactions that wait for the decision, and transactions that wait for completion. The loop keeps its
// log in the PostgreSQL database at dsn.
func runByHand(ctx context.Context, cfg bench.Config, dsn string, progress io.Writer) (*ByHand, error) {
	loop := &manualLoop{branches: cfg.Branches}
	if err := loop.open(ctx, dsn, cfg.Concurrency); err != nil {
		return nil, err
	}
	defer loop.pool.Close()
	loads := []bench.Load{{Transact: func(string) error { return loop.transaction(ctx) }}, {Wait: "decided"}, {Wait: "completed"}}
	series := make([]bench.Series, len(loads))
	err := bench.WithHarness(ctx, cfg, func(h *bench.Harness) error {
		loop.h = h
		for _, load := range loads {
			if err := errors.Join(h.Run(ctx, load, cfg.Warmup), h.Reset(ctx)); err != nil {
				return fmt.Errorf("warm-up: %w", err)
			}
		}
		for round := range cfg.Rounds {
			for i, load := range loads {
				if err := series[i].Measure(ctx, h, load); err != nil {
					return err
				}
				if err := h.Reset(ctx); err != nil {
					return err
				}
			}
			fmt.Fprintf(progress, "round %d of %d\n", round+1, cfg.Rounds)
		}
		return nil
	})
	if err != nil {
		return nil, err
	}
	row := func(i int) ByHandRow { return compareWithLoop(&series[i], &series[0]) }
	return &ByHand{Clients: cfg.Concurrency, Rounds: cfg.Rounds, Loop: row(0), Decided: row(1), Completed: row(2)}, nil
}

func compareWithLoop(variant, loop *bench.Series) ByHandRow {
	r := variant.Report()
	var p50Ratios []float64
	for i := range r.Rounds {
		p50Ratios = append(p50Ratios, variant.Round(i).P50/loop.Round(i).P50)
	}
	rateRatio, _ := variant.Ratio(loop)
	return ByHandRow{
		Transactions: r.Transactions, TxnPerSecond: r.TxnPerSecond, P50: r.P50, P99: r.P99,
		P50ToLoop: bench.Median(p50Ratios), RateToLoop: rateRatio,
	}
}

func (l *manualLoop) open(ctx context.Context, dsn string, clients int) error {
	cfg, err := pgxpool.ParseConfig(bench.InSchema(dsn))
	if err != nil {
		return errors.New("the DSN is not valid") // pgx's error may hold the password
	}
	cfg.MaxConns = int32(clients)
	cfg.ConnConfig.RuntimeParams["synchronous_commit"] = "on"
	if l.pool, err = pgxpool.NewWithConfig(ctx, cfg); err != nil {
		return err
	}
	for _, sql := range []string{
		`DROP SCHEMA IF EXISTS assent_bench CASCADE`,
		`CREATE SCHEMA assent_bench`,
		`CREATE TABLE assent_bench_log (id text PRIMARY KEY, state text NOT NULL, work text NOT NULL)`,
	} {
		if _, err := l.pool.Exec(ctx, sql); err != nil {
			l.pool.Close()
			return fmt.Errorf("the loop's database: %w", err)
		}
	}
	var fsync string
	if err := l.pool.QueryRow(ctx, `SHOW fsync`).Scan(&fsync); err != nil || fsync != "on" {
		l.pool.Close()
		return errors.Join(errors.New("the loop's database does not sync its commits (fsync is off): the comparison would be meaningless"), err)
	}
	return nil
}

func (l *manualLoop) transaction(ctx context.Context) error {
	id, work := l.h.Submission()
	if _, err := l.pool.Exec(ctx, `INSERT INTO assent_bench_log VALUES ($1, 'preparing', $2)`, id.String(), work); err != nil {
		return err
	}
	if err := l.callAll(ctx, id.String(), "prepare", `{"vote":"yes"}`); err != nil {
		return err
	}
	if _, err := l.pool.Exec(ctx, `UPDATE assent_bench_log SET state = 'committing' WHERE id = $1`, id.String()); err != nil {
		return err
	}
	if err := l.callAll(ctx, id.String(), "commit", `{"outcome":"committed"}`); err != nil {
		return err
	}
	_, err := l.pool.Exec(ctx, `UPDATE assent_bench_log SET state = 'committed' WHERE id = $1`, id.String())
	return err
}

// callAll calls all participants in parallel.
func (l *manualLoop) callAll(ctx context.Context, id, phase, want string) error {
	errs := make([]error, l.branches)
	var wg sync.WaitGroup
	for i := range errs {
		wg.Go(func() {
			body := `{"transaction":"` + id + `","branch":` + strconv.Itoa(i+1) + `,"phase":"` + phase + `"}`
			req, err := http.NewRequestWithContext(ctx, http.MethodPost, l.h.ParticipantURL(), strings.NewReader(body))
			if err != nil {
				errs[i] = err
				return
			}
			req.Header.Set("Content-Type", "application/json")
			req.Header.Set("Idempotency-Key", id+"/"+strconv.Itoa(i+1)+"/"+phase)
			status, answer, err := l.h.Do(req)
			if err == nil && (status != http.StatusOK || string(answer) != want) {
				err = fmt.Errorf("%s: status %d: %s", phase, status, answer)
			}
			errs[i] = err
		})
	}
	wg.Wait()
	return errors.Join(errs...)
}

// Print writes the report in human-readable form.
func (r *ByHand) Print(w io.Writer) {
	fmt.Fprintf(w, "\n%d clients, %d rounds; every transaction was prepared and committed exactly once\n%-20s %9s %9s %9s %12s %12s\n",
		r.Clients, r.Rounds, "", "txn/s", "p50 ms", "p99 ms", "txn/s ratio", "p50 ratio")
	for _, row := range []struct {
		name string
		*ByHandRow
	}{{"loop by hand", &r.Loop}, {"Assent, decided", &r.Decided}, {"Assent, completed", &r.Completed}} {
		fmt.Fprintf(w, "%-20s %9.0f %9.2f %9.2f %12.2f %12.2f\n", row.name, row.TxnPerSecond, row.P50, row.P99, row.RateToLoop, row.P50ToLoop)
	}
	fmt.Fprintln(w, "\nThe loop keeps its log in PostgreSQL: three synced commits, and the same calls to the same participants. "+
		"Ratios are relative to the loop.")
}
