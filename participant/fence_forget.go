package participant

import (
	"context"
	"log/slog"
	"sync"
	"time"
)

// forgetter deletes the records of ended branches that the coordinator has forgotten, in the background.
//
// Ordering: the watermark is durable before any record below it is deleted. A call that finds no record
// reads the watermark afterwards, so it cannot mistake a deleted tombstone for a branch that never existed.
type forgetter struct {
	log      *slog.Logger
	interval time.Duration
	// remove stores the watermark and deletes the records below it. Those below from were deleted in an
	// earlier round; from is unknownProgress in the first.
	remove func(ctx context.Context, h home, from, below string) error

	mu   sync.Mutex
	seen map[home]string // the highest forgotten_below received
	done map[home]string // the watermark up to which records have been deleted

	wake chan struct{} // capacity 1
	stop context.CancelFunc
	end  chan struct{}
}

func (f *forgetter) startWith(log *slog.Logger, interval time.Duration, remove func(ctx context.Context, h home, from, below string) error) {
	ctx, cancel := context.WithCancel(context.Background())
	f.log, f.interval, f.remove, f.stop = log, interval, remove, cancel
	f.seen, f.done = make(map[home]string), make(map[home]string)
	f.wake, f.end = make(chan struct{}, 1), make(chan struct{})
	go f.run(ctx)
}

func (f *forgetter) close() {
	f.stop()
	<-f.end
}

// observe remembers the call's forgotten_below if it is the highest.
func (f *forgetter) observe(c *Call) {
	if c.ForgottenBelow == "" || c.Shards == 0 {
		return
	}
	h := home{c.Shard, c.Shards}
	f.mu.Lock()
	raised := c.ForgottenBelow > f.seen[h]
	if raised {
		f.seen[h] = c.ForgottenBelow
	}
	f.mu.Unlock()
	if raised {
		f.wakeUp()
	}
}

// covers reports whether the call's transaction is below the highest watermark received.
func (f *forgetter) covers(c *Call) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	return c.Transaction < f.seen[home{c.Shard, c.Shards}]
}

func (f *forgetter) wakeUp() {
	select {
	case f.wake <- struct{}{}:
	default:
	}
}

func (f *forgetter) run(ctx context.Context) {
	defer close(f.end)
	for {
		select {
		case <-ctx.Done():
			return
		case <-f.wake:
		}
		for h, below := range f.due() {
			f.mu.Lock()
			from, known := f.done[h]
			f.mu.Unlock()
			if !known {
				from = unknownProgress
			}
			if err := f.remove(ctx, h, from, below); err != nil {
				if ctx.Err() == nil {
					f.log.Warn("deleting forgotten outcome rows failed; retrying", "error", err)
				}
				f.wakeUp()
				continue
			}
			f.mu.Lock()
			f.done[h] = below
			f.mu.Unlock()
		}
		timer := time.NewTimer(f.interval)
		select {
		case <-ctx.Done():
			timer.Stop()
			return
		case <-timer.C:
		}
	}
}

func (f *forgetter) due() map[home]string {
	f.mu.Lock()
	defer f.mu.Unlock()
	due := make(map[home]string)
	for h, below := range f.seen {
		if f.done[h] < below {
			due[h] = below
		}
	}
	return due
}

// reopen is called when a prepared branch has ended. If its record is in the range that was already
// cleaned, the next round starts from the beginning.
func (f *forgetter) reopen(c *Call) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if h := (home{c.Shard, c.Shards}); c.Transaction < f.done[h] {
		f.done[h] = ""
	}
}
