package bench

import (
	"context"
	"errors"
	"fmt"
	"io"
	mathrand "math/rand/v2"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	assent "github.com/assent-tx/assent"
	"github.com/assent-tx/assent/internal/bench/contention"
)

// Contention is the result of RunContention.
type Contention struct {
	Clients int              `json:"clients"`
	Shards  int              `json:"shards"`
	Rows    []*ContentionRow `json:"rows"`
}

// ContentionRow holds the results of one workload. It is run alternately with shared keys and with
// disjoint keys for each client. Latencies are in milliseconds, from the first attempt to the commit.
type ContentionRow struct {
	Workload        string  `json:"workload"`
	Transactions    int     `json:"transactions"` // committed and audited
	TxnPerSecond    float64 `json:"txn_per_second"`
	AlonePerSecond  float64 `json:"alone_per_second"` // with disjoint keys, so without contention
	RatioToAlone    float64 `json:"ratio_to_alone"`   // median over the rounds
	AbortsPerTxn    float64 `json:"aborts_per_txn"`   // retried by the client
	RestartsPerTxn  float64 `json:"restarts_per_txn"` // invisible to the client
	NeedlessPerTxn  float64 `json:"needless_per_txn"` // aborts and restarts known not to be in a deadlock
	P50             float64 `json:"p50_ms"`
	P99             float64 `json:"p99_ms"`
	P999            float64 `json:"p99_9_ms"`
	LongestOverMean float64 `json:"longest_over_mean"`
	Readers         int     `json:"readers"` // commits of the long reader, if there is one
	ReaderP50       float64 `json:"reader_p50_ms"`
	ReaderLongest   float64 `json:"reader_longest_ms"`
}

const (
	contentionRounds = 2
	// maxAttempts is never reached in practice, because a retried transaction keeps its age.
	maxAttempts = 10_000
	// contentionTimeout exceeds any lock wait that can occur in a run of this length.
	contentionTimeout = 5 * time.Minute
)

// RunContention starts a coordinator and measures transactions that contend for locks. Each workload
// whose name contains only runs for cfg.Duration, half of that time without contention.
//
// It fails unless every transaction was prepared and committed exactly once. On error it also returns the
// results so far.
func RunContention(ctx context.Context, cfg Config, only string, progress io.Writer) (*Contention, error) {
	found := &Contention{Clients: cfg.Concurrency, Shards: max(cfg.Shards, 1)}
	all := contention.Workloads()
	if !slices.ContainsFunc(all, func(w contention.Workload) bool { return strings.Contains(w.Name, only) }) {
		var names []string
		for _, w := range all {
			names = append(names, w.Name)
		}
		return found, fmt.Errorf("no workload matches %q: the workloads are %s", only, strings.Join(names, ", "))
	}
	cfg.Branches = 1
	b, stop, err := startHTTP(ctx, cfg, contendedPath)
	if err != nil {
		return found, err
	}
	defer stop()
	client, err := assent.New(assent.Config{Endpoints: b.coord.urls, HTTPClient: b.http})
	if err != nil {
		return found, err
	}
	defer client.Close()
	for _, w := range all {
		if !strings.Contains(w.Name, only) {
			continue
		}
		fmt.Fprintln(progress, w.Name)
		row, err := b.contend(ctx, client, w)
		if err != nil {
			return found, fmt.Errorf("%s: %w", w.Name, err)
		}
		found.Rows = append(found.Rows, row)
	}
	return found, nil
}

// contend runs one workload, alternately with and without contention.
func (b *run) contend(ctx context.Context, client *assent.Client, w contention.Workload) (*ContentionRow, error) {
	row := &ContentionRow{Workload: w.Name}
	var contended contentionSample
	var yields yieldCounts
	var rates, alone, ratios []float64
	for range contentionRounds {
		before, err := b.readYieldCounts(ctx)
		if err != nil {
			return nil, err
		}
		shared, err := b.runInterval(ctx, client, w, false)
		if err != nil {
			return nil, err
		}
		after, err := b.readYieldCounts(ctx)
		if err != nil {
			return nil, err
		}
		apart, err := b.runInterval(ctx, client, w, true)
		if err != nil {
			return nil, err
		}
		if len(shared.latencies) == 0 || len(apart.latencies) == 0 {
			return nil, errors.New("nothing was committed in a whole round")
		}
		yields.all += after.all - before.all
		yields.unnecessary += after.unnecessary - before.unnecessary
		rates, alone, ratios = append(rates, shared.rate()), append(alone, apart.rate()), append(ratios, shared.rate()/apart.rate())
		contended.add(shared)
	}
	n := float64(len(contended.latencies))
	slices.Sort(contended.latencies)
	slices.Sort(contended.reader)
	sum := time.Duration(0)
	for _, d := range contended.latencies {
		sum += d
	}
	row.Transactions, row.Readers = len(contended.latencies), len(contended.reader)
	row.TxnPerSecond, row.AlonePerSecond, row.RatioToAlone = Median(rates), Median(alone), Median(ratios)
	row.AbortsPerTxn, row.NeedlessPerTxn = float64(contended.aborts)/n, yields.unnecessary/n
	row.RestartsPerTxn = max(0, yields.all-float64(contended.aborts)) / n
	row.P50, row.P99, row.P999 = ms(quantile(contended.latencies, 0.5)), ms(quantile(contended.latencies,
		0.99)), ms(quantile(contended.latencies, 0.999))
	row.LongestOverMean = float64(contended.latencies[len(contended.latencies)-1]) * n / float64(sum)
	if len(contended.reader) > 0 {
		row.ReaderP50, row.ReaderLongest = ms(quantile(contended.reader, 0.5)), ms(contended.reader[len(contended.reader)-1])
	}
	return row, nil
}

// contentionSample holds the clients' measurements for one interval.
type contentionSample struct {
	latencies []time.Duration // latency of each commit, from its first attempt
	reader    []time.Duration // the long reader's subset of took
	aborts    int64
	elapsed   time.Duration
}

func (c *contentionSample) add(o contentionSample) {
	c.latencies, c.reader = append(c.latencies, o.latencies...), append(c.reader, o.reader...)
	c.aborts += o.aborts
	c.elapsed += o.elapsed
}

func (c *contentionSample) rate() float64 { return float64(len(c.latencies)) / c.elapsed.Seconds() }

// runInterval runs the workload for one interval. Each client runs transactions sequentially, and finishes
// its last one even after the interval. If disjoint is true, the clients use disjoint keys.
func (b *run) runInterval(ctx context.Context, client *assent.Client, w contention.Workload, disjoint bool) (contentionSample, error) {
	if err := b.work.reset(ctx); err != nil {
		return contentionSample{}, err
	}
	ctx, stop := context.WithCancelCause(ctx)
	defer stop(nil)
	each := make([]contentionSample, b.cfg.Concurrency)
	var aborts atomic.Int64
	var wg sync.WaitGroup
	start := time.Now()
	for i := range each {
		wg.Go(func() {
			r := mathrand.New(mathrand.NewPCG(uint64(i), uint64(start.UnixNano())))
			prefix := ""
			if disjoint {
				prefix = strconv.Itoa(i) + "-"
			}
			for ctx.Err() == nil && time.Since(start) < b.cfg.Duration/(2*contentionRounds) {
				p := w.Plan(r, i)
				began := time.Now()
				attempts, err := runToCommit(ctx, client, p, prefix)
				if err != nil {
					stop(err)
					return
				}
				took := time.Since(began)
				each[i].latencies = append(each[i].latencies, took)
				aborts.Add(int64(attempts - 1))
				if p.Long {
					each[i].reader = append(each[i].reader, took)
				}
			}
		})
	}
	wg.Wait()
	all := contentionSample{aborts: aborts.Load()}
	for _, one := range each {
		all.add(one)
	}
	all.elapsed = time.Since(start)
	if err := context.Cause(ctx); err != nil {
		return all, err
	}
	return all, b.work.audit(ctx, len(all.latencies))
}

// runToCommit runs one transaction until it commits, and returns the number of attempts.
func runToCommit(ctx context.Context, client *assent.Client, p contention.Plan, prefix string) (attempts int, err error) {
	var payload any = 1
	if p.Long && p.Once {
		payload = holdPayload // an interactive reader is slow enough without a delay
	}
	locks := func(step []contention.Lock) (locks []assent.Lock) {
		for _, l := range step {
			locks = append(locks, assent.Lock{Key: prefix + l.Key, Mode: modes[l.Mode]})
		}
		return locks
	}
	if p.Once {
		_, err := client.Submit(ctx, assent.Submission{
			Operations: []assent.Operation{{Service: service(0), Payload: payload, Locks: locks(p.Steps[0])}},
			Timeout:    contentionTimeout, Decided: true,
		})
		return 1, err
	}
	err = client.Run(ctx, func(ctx context.Context, tx *assent.Tx) error {
		attempts++
		last := len(p.Steps) - 1
		for _, step := range p.Steps[:last] {
			keys := locks(step)
			for i := range keys {
				keys[i] = keys[i].Of(service(0))
			}
			if err := tx.Lock(ctx, keys...); err != nil {
				return err
			}
		}
		return tx.Defer(ctx, service(0), payload, locks(p.Steps[last])...)
	}, assent.WithTries(maxAttempts), assent.WithTimeout(contentionTimeout))
	return attempts, err
}

var modes = map[contention.Mode]assent.Mode{
	contention.Shared: assent.ModeShared, contention.Update: assent.ModeUpdate, contention.Exclusive: assent.ModeExclusive,
}

// yieldCounts counts transactions that were wounded or were deadlock victims, including restarted ones.
type yieldCounts struct{ all, unnecessary float64 }

func (b *run) readYieldCounts(ctx context.Context) (g yieldCounts, err error) {
	for _, url := range b.coord.urls {
		text, err := b.metrics(ctx, url)
		if err != nil {
			return g, err
		}
		g.all += metric(text, "assent_wounds_total") + metric(text, "assent_deadlocks_total")
		g.unnecessary += metric(text, "assent_needless_victims_total")
	}
	return g, nil
}

// Print writes the table in human-readable form.
func (c *Contention) Print(w io.Writer) {
	fmt.Fprintf(w, "\n%d clients, %d shards\n%-13s %7s %7s %6s %8s %9s %9s %9s %9s %9s %8s\n", c.Clients, c.Shards,
		"", "txn/s", "alone", "ratio", "aborts", "restarts", "needless", "p50 ms", "p99 ms", "p99.9 ms", "longest")
	for _, r := range c.Rows {
		fmt.Fprintf(w, "%-13s %7.0f %7.0f %6.2f %8.3f %9.3f %9.3f %9.1f %9.1f %9.1f %8.1f\n",
			r.Workload, r.TxnPerSecond, r.AlonePerSecond, r.RatioToAlone,
			r.AbortsPerTxn, r.RestartsPerTxn, r.NeedlessPerTxn, r.P50, r.P99, r.P999, r.LongestOverMean)
		if r.Readers > 0 {
			fmt.Fprintf(w, "%-13s %d commits, p50 %.0f ms, longest %.0f ms\n", "  the reader:", r.Readers, r.ReaderP50, r.ReaderLongest)
		}
	}
	fmt.Fprintln(w, "\nalone: the same workload with separate keys for each client. aborts, restarts (invisible to the client), "+
		"needless (those of both that were in no cycle): per commit.\nTimes are from the first attempt to the commit; "+
		"longest: relative to the mean. Every transaction was prepared and committed exactly once.")
}

// startHTTP starts a coordinator, and HTTP participants that are registered at path.
func startHTTP(ctx context.Context, cfg Config, path string) (b *run, stop func(), err error) {
	dir, err := os.MkdirTemp(cfg.Dir, "assent-bench-")
	if err != nil {
		return nil, nil, err
	}
	work := &httpWorkload{cfg: cfg, path: path}
	b = &run{cfg: cfg, coord: &coordinator{}, dir: dir, http: newClient(cfg.Concurrency), work: work}
	stopCoordinator := func() {}
	stop = func() {
		stopCoordinator()
		work.stop()
		b.http.CloseIdleConnections()
		_ = os.RemoveAll(dir)
	}
	stopNodes, err := b.startCoordinator(ctx, cfg.ServeFlags)
	if err == nil {
		stopCoordinator = stopNodes
		err = work.start(ctx, b)
	}
	if err != nil {
		stop()
		return nil, nil, err
	}
	return b, stop, nil
}
