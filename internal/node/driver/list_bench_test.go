package driver_test

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/assent-tx/assent/internal/core/shard"
	"github.com/assent-tx/assent/internal/node/driver"
	"github.com/assent-tx/assent/internal/node/replog"
	"github.com/assent-tx/assent/internal/node/rm/queue"
	"github.com/assent-tx/assent/internal/node/rm/remote"
	"github.com/assent-tx/assent/internal/protocol/wire"
)

// BenchmarkLists compares listing with 1,000 and 100,000 retained transactions. It also compares throughput with and
// without readers: two clients that list continuously, or 64 that request an unknown idempotency key's outcome. It
// reports ratios between its own measurements.
func BenchmarkLists(b *testing.B) {
	n := driver.New(driver.Config{Name: "n1", Shard: shard.DefaultConfig()}, queue.New(queue.Config{}, remote.New(remote.Config{})), nil)
	log, err := replog.Open(replog.Config{Dir: b.TempDir(), NodeID: "n1", Machines: []replog.Machine{n.Machine(0)}})
	if err != nil {
		b.Fatal(err)
	}
	defer n.Close()
	defer func() {
		if err := log.Close(); err != nil {
			b.Error(err)
		}
	}()
	if err := n.Start(log); err != nil {
		b.Fatal(err)
	}
	if err := n.WaitReady(b.Context()); err != nil {
		b.Fatal(err)
	}
	end := func() error { // a transaction that is aborted at once
		_, err := n.Rollback(b.Context(), driver.NewID().String())
		return err
	}
	median := func(times int, work func() error) time.Duration {
		took := make([]time.Duration, times)
		for i := range took {
			begin := time.Now()
			if err := work(); err != nil {
				b.Fatal(err)
			}
			took[i] = time.Since(begin)
		}
		slices.Sort(took)
		return took[times/2]
	}
	pages := map[string]wire.ListQuery{"one": {PageSize: 1}, "latest100": {PageSize: 100, Newest: true}, "hazards": {State: "hazard"}}
	few := map[string]time.Duration{}
	inParallel(b, 64, 1_000, end)
	times := max(b.N, 100)
	for name, q := range pages {
		few[name] = median(times, func() error { _, err := n.Transactions(b.Context(), q); return err })
	}
	inParallel(b, 64, 99_000, end)
	b.ResetTimer()
	for name, q := range pages {
		many := median(times, func() error { _, err := n.Transactions(b.Context(), q); return err })
		b.ReportMetric(float64(many)/float64(few[name]), fmt.Sprintf("%s:100000/1000", name))
	}
	alone := median(times, end)
	beside := func(clients int, read func(context.Context)) float64 {
		ctx, stop := context.WithCancel(b.Context())
		var reading sync.WaitGroup
		defer reading.Wait()
		defer stop()
		for range clients {
			reading.Go(func() {
				for ctx.Err() == nil {
					read(ctx) // fails when ctx is canceled
				}
			})
		}
		return float64(median(times, end)) / float64(alone)
	}
	b.ReportMetric(beside(2, func(ctx context.Context) { _, _ = n.Transactions(ctx, wire.ListQuery{PageSize: 100}) }), "beside_lists/alone")
	b.ReportMetric(beside(64, func(ctx context.Context) { _, _ = n.KeyOutcome(ctx, "unknown") }), "beside_outcomes/alone")
	b.Log(alone, median(20, func() error { _, err := n.KeyOutcome(b.Context(), "unknown"); return err }))
}
