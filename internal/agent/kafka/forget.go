package kafka

import (
	"context"
	"maps"
	"sync"
	"time"

	"golang.org/x/time/rate"

	"github.com/assent-tx/assent/internal/protocol/cleanup"
	"github.com/assent-tx/assent/participant"
)

const (
	// forgetInterval is the time between rounds of deleting markers.
	forgetInterval = 10 * time.Second
	// maxDeletions bounds the markers that one Kafka transaction deletes, because messages wait behind the deletions.
	maxDeletions = 2000
)

// received holds the highest watermarks of the calls that this process has accepted. The Fence tracks watermarks too,
// but not by cluster and incarnation.
type received struct {
	mu         sync.Mutex
	watermarks map[source]string
}

// observe notes the call's watermark.
func (r *received) observe(c *participant.Call) {
	if c.ForgottenBelow == "" || c.Shards == 0 {
		return
	}
	from := sourceOf(c)
	r.mu.Lock()
	defer r.mu.Unlock()
	r.watermarks[from] = max(r.watermarks[from], c.ForgottenBelow)
}

// covers reports whether the call is late, which means that its sender has since reported a watermark above
// the call's transaction.
func (r *received) covers(c *participant.Call) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return c.Transaction < r.watermarks[sourceOf(c)]
}

func (r *received) all() map[source]string {
	r.mu.Lock()
	defer r.mu.Unlock()
	return maps.Clone(r.watermarks)
}

// Forget implements participant.FenceStore. It leaves the work to forgetForever, which knows the watermark's source.
func (*broker) Forget(context.Context, participant.Shard, string) error { return nil }

// attempts remembers whether the latest rounds of deletion have failed.
type attempts struct {
	mu           sync.Mutex
	err          error
	failingSince time.Time
}

func (a *attempts) record(err error) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.err == nil {
		a.failingSince = time.Now()
	}
	a.err = err
}

func (a *attempts) failure() cleanup.Failure {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.err == nil {
		return cleanup.Failure{}
	}
	return cleanup.FailingSince(a.failingSince, a.err)
}

// forgetForever stores the received watermarks and deletes the markers below them, until ctx is done.
func (b *broker) forgetForever(ctx context.Context, interval time.Duration) {
	warning := rate.Sometimes{Interval: 10 * time.Minute}
	for stored := make(map[source]string); sleep(ctx, interval); {
		var failed error
		for from, below := range b.received.all() {
			if below == stored[from] {
				continue
			}
			if err := b.forget(ctx, from, below); err == nil {
				stored[from] = below
			} else {
				failed = err
			}
		}
		b.forgetting.record(failed)
		if failed != nil && ctx.Err() == nil {
			warning.Do(func() { b.log.Warn("deleting markers failed; retrying", "error", failed) })
		}
	}
}

func (b *broker) forget(ctx context.Context, from source, below string) error {
	for _, l := range b.lanes {
		entries := func(limit int) []entry {
			if from.incarnation < b.lanes[0].markers.incarnation(from.cluster) {
				return nil // the restored cluster may need these markers again
			}
			return l.markers.forget(from, below, limit)
		}
		for len(entries(1)) > 0 {
			err := retry(func() error {
				return l.submit(ctx, &job{entries: func() ([]entry, error) { return entries(maxDeletions), nil }})
			})
			if err != nil {
				return err
			}
		}
	}
	return nil
}
