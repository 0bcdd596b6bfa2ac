package fence

import (
	"context"
	"errors"
	"log/slog"
	"sync"
	"time"

	"github.com/assent-tx/assent/internal/protocol/evidence"
	"github.com/assent-tx/assent/participant/internal/protocol"
)

const UnknownProgress = "?" // progress is unknown, and must be read from the database

// Forgetter deletes the records of ended branches that the coordinator has forgotten, in the background.
//
// Ordering: the watermark is durable before any record below it is deleted. A call that finds no record
// reads the watermark afterwards, so it cannot mistake a deleted tombstone for a branch that never existed.
type Forgetter struct {
	log      *slog.Logger
	interval time.Duration
	// remove stores the watermark and deletes the records below it. Those below from were deleted in an
	// earlier round; from is UnknownProgress in the first.
	remove func(ctx context.Context, h protocol.Home, from, below string) error

	mu       sync.Mutex
	seen     map[protocol.Home]string // the highest forgotten_below received
	done     map[protocol.Home]string // the watermark up to which records have been deleted
	verified string                   // see VerifiedRun

	wake chan struct{} // capacity 1
	stop context.CancelFunc
	end  chan struct{}
}

// Start starts the rounds of deletion, at least interval apart. Call Close to stop them.
func (f *Forgetter) Start(log *slog.Logger, interval time.Duration, remove func(ctx context.Context, h protocol.Home, from, below string) error) {
	ctx, cancel := context.WithCancel(context.Background())
	f.log, f.interval, f.remove, f.stop = log, interval, remove, cancel
	f.seen, f.done = make(map[protocol.Home]string), make(map[protocol.Home]string)
	f.wake, f.end = make(chan struct{}, 1), make(chan struct{})
	go f.run(ctx)
}

// Close stops the background work and waits for it.
func (f *Forgetter) Close() {
	f.stop()
	<-f.end
}

// Observe remembers a call's forgotten_below if it is the highest, and its verified_run.
func (f *Forgetter) Observe(h protocol.Home, below, verified string) {
	if below == "" || h.Shards == 0 {
		return
	}
	f.mu.Lock()
	raised := below > f.seen[h]
	if raised {
		f.seen[h] = below
	}
	moved := verified != f.verified
	if moved {
		f.verified = verified
		clear(f.done) // another server may still have those records
	}
	f.mu.Unlock()
	if raised || moved {
		f.wakeUp()
	}
}

// VerifiedRun returns the only run of the server on which records may be deleted. On any other, a higher watermark
// would hide lost commits. It is empty if the coordinator sets no such condition.
func (f *Forgetter) VerifiedRun() string {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.verified
}

// Covers reports whether the transaction is below the highest watermark received.
func (f *Forgetter) Covers(h protocol.Home, transaction string) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	return transaction < f.seen[h]
}

func (f *Forgetter) wakeUp() {
	select {
	case f.wake <- struct{}{}:
	default:
	}
}

func (f *Forgetter) run(ctx context.Context) {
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
				from = UnknownProgress
			}
			err := f.remove(ctx, h, from, below)
			if errors.Is(err, evidence.ErrUnverified) {
				break // until a call names another run or watermark
			}
			if err != nil {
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

func (f *Forgetter) due() map[protocol.Home]string {
	f.mu.Lock()
	defer f.mu.Unlock()
	due := make(map[protocol.Home]string)
	for h, below := range f.seen {
		if f.done[h] < below {
			due[h] = below
		}
	}
	return due
}

// Reopen is called when a prepared branch has ended. If its record is in the range that was already
// cleaned, the next round starts from the beginning.
func (f *Forgetter) Reopen(h protocol.Home, transaction string) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if transaction < f.done[h] {
		f.done[h] = ""
	}
}
