package bench

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"slices"
	"time"
)

// ArrivalsConfig configures RunArrivals. Warmup and Duration apply to each rate.
type ArrivalsConfig struct {
	Config
	Bottleneck
	Rates []Rate
}

// ArrivalsReport is the result of RunArrivals.
type ArrivalsReport struct {
	Capacity float64       `json:"capacity_per_second,omitempty"` // measured only for relative rates
	Rows     []ArrivalsRow `json:"rates"`
}

// ArrivalsRow is the result at one rate. The outcomes add up to less than Offered while a backlog grows.
type ArrivalsRow struct {
	Offered   float64 `json:"offered_per_second"`
	Committed float64 `json:"committed_per_second"`
	Rejected  float64 `json:"rejected_per_second"`
	Aborted   float64 `json:"aborted_per_second"`
	Unknown   float64 `json:"unknown_per_second"`
	Unsent    float64 `json:"unsent_per_second"`
	P50       float64 `json:"commit_p50_ms"`
	P99       float64 `json:"commit_p99_ms"`
	Audited   bool    `json:"audited"` // false if any outcome is unknown
}

// RunArrivals offers each rate to a new coordinator and new participants, so that none inherits a backlog. With an
// error, it returns the rates that were measured before.
func RunArrivals(ctx context.Context, cfg ArrivalsConfig, progress io.Writer) (*ArrivalsReport, error) {
	report := &ArrivalsReport{}
	if slices.ContainsFunc(cfg.Rates, func(r Rate) bool { return r.Relative }) {
		fmt.Fprintf(progress, "measuring the capacity with %d clients\n", cfg.Concurrency)
		err := cfg.with(ctx, func(b *run) (err error) {
			report.Capacity, err = b.capacity(ctx)
			return err
		})
		if err != nil {
			return report, fmt.Errorf("measure the capacity: %w", err)
		}
	}
	cfg.connections = maxOutstanding
	for i, rate := range cfg.Rates {
		load := &openLoop{perSecond: rate.Value, warmup: cfg.Warmup, duration: cfg.Duration}
		if rate.Relative {
			load.perSecond *= report.Capacity
		}
		fmt.Fprintf(progress, "rate %d of %d: %.1f txn/s\n", i+1, len(cfg.Rates), load.perSecond)
		err := cfg.with(ctx, func(b *run) error {
			row, err := b.offer(ctx, load)
			if err == nil {
				report.Rows = append(report.Rows, row)
			}
			return err
		})
		if err != nil {
			return report, fmt.Errorf("at %.1f txn/s: %w", load.perSecond, err)
		}
	}
	return report, nil
}

// with is withCoordinator for this workload.
func (c ArrivalsConfig) with(ctx context.Context, measure func(*run) error) error {
	if c.Dir != "" { // each coordinator starts empty
		if err := os.MkdirAll(c.Dir, 0o700); err != nil {
			return err
		}
		dir, err := os.MkdirTemp(c.Dir, "rate-")
		if err != nil {
			return err
		}
		defer os.RemoveAll(dir)
		c.Dir = dir
	}
	measureAndDrain := func(b *run) error {
		if err := measure(b); err != nil {
			return err
		}
		if c.URL == "" && len(c.DSNs) == 0 { // no state outlives the run
			return nil
		}
		return eventually(ctx, func() error { return b.checkDrained(ctx) })
	}
	if len(c.DSNs) > 0 {
		return withCoordinator(ctx, c.Config, measureAndDrain)
	}
	return withWorkload(ctx, c.Config, &busyWorkload{httpWorkload{cfg: c.Config, path: "/assent"}, c.Bottleneck}, measureAndDrain)
}

// checkDrained returns an error if a transaction still needs one of the participants.
func (b *run) checkDrained(ctx context.Context) error {
	for i := range b.cfg.Branches {
		req, err := http.NewRequestWithContext(ctx, http.MethodGet, b.coord.urls[0]+"/v1/services/"+service(i), nil)
		if err != nil {
			return err
		}
		status, body, err := b.do(req, nil)
		if err != nil {
			return err
		}
		var s struct {
			Open int `json:"open_transactions"`
		}
		if status != http.StatusOK || json.Unmarshal(body, &s) != nil {
			return fmt.Errorf("look up %s: status %d: %s", service(i), status, body)
		}
		if s.Open > 0 {
			return fmt.Errorf("%s still has %d open transactions after the load has ended", service(i), s.Open)
		}
	}
	return nil
}

// capacity returns the commits a second of clients that wait for each transaction to complete. They build no backlog,
// so a short run is enough.
func (b *run) capacity(ctx context.Context) (float64, error) {
	b.wait = "completed"
	commit := func(*client) error {
		result, err := b.submitOnce(ctx)
		switch {
		case err != nil, result == outcomeCommitted:
			return err
		case result == outcomeRejected:
			return &overloadedError{time.Second}
		}
		return errNotCounted
	}
	if _, err := b.inParallel(ctx, min(b.cfg.Warmup, 2*time.Second), commit); err != nil {
		return 0, err
	}
	s, err := b.inParallel(ctx, min(b.cfg.Duration, 10*time.Second), commit)
	if err == nil && len(s.latencies) == 0 {
		err = errors.New("no transaction committed: lower --concurrency or --service-time")
	}
	return s.rate(), err
}

func (b *run) offer(ctx context.Context, load *openLoop) (ArrivalsRow, error) {
	if err := load.run(ctx, b.submitOnce); err != nil {
		return ArrivalsRow{}, err
	}
	row := rowOf(load)
	if !row.Audited {
		return row, nil
	}
	return row, b.work.audit(ctx, load.total[outcomeCommitted])
}

func rowOf(load *openLoop) ArrivalsRow {
	seconds := load.duration.Seconds()
	rate := func(of outcome) float64 { return float64(load.measured[of]) / seconds }
	slices.Sort(load.latencies)
	return ArrivalsRow{
		Offered: float64(load.offered) / seconds, Committed: rate(outcomeCommitted), Rejected: rate(outcomeRejected),
		Aborted: rate(outcomeAborted), Unknown: rate(outcomeUnknown), Unsent: rate(outcomeUnsent),
		P50: ms(quantile(load.latencies, 0.5)), P99: ms(quantile(load.latencies, 0.99)), Audited: load.total[outcomeUnknown] == 0,
	}
}

// submitOnce submits a new transaction, without retries.
func (b *run) submitOnce(ctx context.Context) (outcome, error) {
	id, body := b.nextSubmission()
	return outcomeOf(b.submit(ctx, &client{}, id, body))
}

// outcomeOf interprets the response to a submission. It returns an error only if load cannot explain the response.
func outcomeOf(status int, body []byte, failure error) (outcome, error) {
	var overloaded *overloadedError
	var t struct{ State string }
	switch {
	case errors.As(failure, &overloaded):
		return outcomeRejected, nil
	case failure != nil, status >= http.StatusInternalServerError, status == http.StatusRequestTimeout:
	case status != http.StatusOK || json.Unmarshal(body, &t) != nil:
		return outcomeUnknown, fmt.Errorf("status %d: %s", status, body)
	case t.State == "committed", t.State == "committing":
		return outcomeCommitted, nil
	case t.State == "aborted", t.State == "aborting":
		return outcomeAborted, nil
	}
	return outcomeUnknown, nil //nolint:nilerr // under load, a failed request is a result
}

// Print writes the report in human-readable form.
func (r *ArrivalsReport) Print(w io.Writer) {
	if r.Capacity > 0 {
		fmt.Fprintf(w, "\ncapacity: %.1f txn/s\n", r.Capacity)
	}
	fmt.Fprintln(w, "\n   offered/s  committed/s   rejected/s    aborted/s    unknown/s   commit p50   commit p99")
	for _, row := range r.Rows {
		fmt.Fprintf(w, "%12.1f %12.1f %12.1f %12.1f %12.1f", row.Offered, row.Committed, row.Rejected, row.Aborted, row.Unknown)
		if row.Committed > 0 {
			fmt.Fprintf(w, " %9.1f ms %9.1f ms", row.P50, row.P99)
		}
		fmt.Fprintln(w)
		if row.Unsent > 0 {
			fmt.Fprintf(w, "%12s %.1f/s were not sent, because %d requests were waiting\n", "", row.Unsent, maxOutstanding)
		}
		if !row.Audited {
			fmt.Fprintf(w, "%12s not audited, because some requests got no definite response\n", "")
		}
	}
}
