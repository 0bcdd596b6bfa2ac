package bench

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"
)

// refreshInterval is the refresh interval of the console's script.
const refreshInterval = 4 * time.Second

// viewedPages are assigned to the viewers round-robin.
var viewedPages = []string{"findings", "transactions", "waits", "services", "cluster"}

// Viewers is the result of RunViewers.
type Viewers struct {
	Viewers int   `json:"viewers"`
	Pages   int64 `json:"pages"` // total pages served
	// Ratios of the value with viewers to the value without, for each round.
	Rates []float64 `json:"rate_ratios"`
	CPUs  []float64 `json:"cpu_per_txn_ratios"`
	// The coordinator's CPU time, in milliseconds per second.
	LoadMs    float64 `json:"load_ms_per_second"`    // with clients only
	ViewersMs float64 `json:"viewers_ms_per_second"` // with viewers only, minus idle usage
}

// RunViewers measures the cost of n users keeping the console open. The cost is smaller than the noise of
// a loaded coordinator, so it is also measured without clients.
func RunViewers(ctx context.Context, cfg Config, n int, progress io.Writer) (*Viewers, error) {
	r := &Viewers{Viewers: n}
	return r, withCoordinator(ctx, cfg, func(b *run) error {
		var pages atomic.Int64
		if err := b.withViewers(ctx, n, &pages, func() error { return b.warmUp(ctx) }); err != nil {
			return fmt.Errorf("warm-up: %w", err)
		}
		each, total := cfg.Duration/time.Duration(cfg.Rounds), 0
		// pair measures work without viewers (index 0) and with them (index 1). The order alternates by round.
		pair := func(round int, work func() (sample, error)) (rate, cpuMs [2]float64, err error) {
			for _, with := range []int{round % 2, 1 - round%2} {
				before, err := b.usage(ctx)
				if err != nil {
					return rate, cpuMs, err
				}
				var s sample
				if err := b.withViewers(ctx, with*n, &pages, func() (err error) { s, err = work(); return err }); err != nil {
					return rate, cpuMs, err
				}
				after, err := b.usage(ctx)
				if err != nil {
					return rate, cpuMs, err
				}
				total += len(s.latencies)
				rate[with], cpuMs[with] = s.rate(), after.minus(before).coordinatorUs/1000/s.elapsed.Seconds()
			}
			return rate, cpuMs, nil
		}
		for i := range cfg.Rounds {
			_, cpuMs, err := pair(i, func() (sample, error) { sleep(ctx, each); return sample{elapsed: each}, ctx.Err() })
			if err != nil {
				return err
			}
			r.ViewersMs += (cpuMs[1] - cpuMs[0]) / float64(cfg.Rounds)
			fmt.Fprintf(progress, "without clients, round %d of %d: %.1f ms/s, with viewers %.1f\n", i+1, cfg.Rounds, cpuMs[0], cpuMs[1])
		}
		for i := range cfg.Rounds {
			rate, cpuMs, err := pair(i, func() (sample, error) { return b.transactions(ctx, each) })
			if err != nil {
				return err
			}
			if rate[0]*rate[1]*cpuMs[0] == 0 {
				return errors.New("a round is too short to measure: raise --duration")
			}
			r.LoadMs += cpuMs[0] / float64(cfg.Rounds)
			r.Rates, r.CPUs = append(r.Rates, rate[1]/rate[0]), append(r.CPUs, cpuMs[1]/rate[1]/(cpuMs[0]/rate[0]))
			fmt.Fprintf(progress, "round %d of %d: %7.0f txn/s, with viewers %7.0f\n", i+1, cfg.Rounds, rate[0], rate[1])
		}
		r.Pages = pages.Load()
		return b.work.audit(ctx, total)
	})
}

// withViewers runs work while n viewers refresh their pages. The refreshes are spread evenly over time, which
// is the worst case: they share the least work.
func (b *run) withViewers(ctx context.Context, n int, pages *atomic.Int64, work func() error) error {
	working, done := context.WithCancel(ctx)
	var viewers errgroup.Group
	for i := range n {
		viewers.Go(func() error {
			var buf bytes.Buffer
			url := b.coord.urls[0] + "/console/" + viewedPages[i%len(viewedPages)]
			for next := time.Now().Add(refreshInterval * time.Duration(i) / time.Duration(n)); sleep(working,
				time.Until(next)); next = next.Add(refreshInterval) {
				req, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
				if err != nil {
					return err
				}
				req.Header.Set("Assent-Refresh", "1")
				if status, _, err := b.do(req, &buf); err != nil {
					return fmt.Errorf("%s: %w", url, err)
				} else if status != http.StatusOK {
					return fmt.Errorf("%s: status %d", url, status)
				}
				pages.Add(1)
			}
			return nil
		})
	}
	err := work()
	done()
	return errors.Join(err, viewers.Wait())
}

// sleep sleeps for d or until ctx is done, and reports whether ctx is still active.
func sleep(ctx context.Context, d time.Duration) bool {
	select {
	case <-time.After(d):
	case <-ctx.Done():
	}
	return ctx.Err() == nil
}

// Print writes the report in human-readable form.
func (r *Viewers) Print(w io.Writer) {
	spread := func(v []float64) string {
		return fmt.Sprintf("%.3f (%.3f to %.3f)", median(v), slices.Min(v), slices.Max(v))
	}
	fmt.Fprintf(w, "%d viewers loaded %d pages\n", r.Viewers, r.Pages)
	fmt.Fprintf(w, "throughput, with them to without:           %s\n", spread(r.Rates))
	fmt.Fprintf(w, "processor time of a transaction, likewise:  %s\n", spread(r.CPUs))
	fmt.Fprintf(w, "processor time for viewers alone:           %.1f ms/s, %.2f %% of the %.0f ms/s for clients alone\n",
		r.ViewersMs, 100*r.ViewersMs/r.LoadMs, r.LoadMs)
}
