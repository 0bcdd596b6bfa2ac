package fence

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"sync"
	"time"

	"github.com/assent-tx/assent/internal/protocol/cleanup"
	"github.com/assent-tx/assent/internal/protocol/evidence"
	"github.com/assent-tx/assent/participant/internal/protocol"
)

const UnknownProgress = "?" // progress is unknown, and must be read from the database

// Each round of deletion updates the row with a shard's watermark, and nearly every call reads that row. While an old
// snapshot keeps the database from removing old row versions, each call has to read all versions of the row. Rounds
// should therefore be rare. These limits make rounds as rare as possible while only a few extra records are kept.
const (
	minPause      = time.Second
	maxPause      = 30 * time.Second
	pausesPerAge  = 20 // a record stays for up to a twentieth longer than the coordinator requires
	warningPeriod = 10 * time.Minute
)

// Watermark is a call's forgotten_below. Token and Cluster are copied from the call if they determine which records the
// watermark covers.
type Watermark struct{ Below, Token, Cluster string }

// supersedes reports whether w is higher than old. A restored cluster's watermark may start lower.
func (w Watermark) supersedes(old Watermark) bool {
	return cmp.Or(cmp.Compare(incarnationOf(w.Token), incarnationOf(old.Token)), cmp.Compare(w.Below, old.Below)) > 0
}

// RemoveFunc stores the watermark w and deletes the records below w. The records below from were already deleted in an
// earlier round. In the first round, from is UnknownProgress. reached is the id up to which records have been deleted,
// and is valid even with an error.
type RemoveFunc func(ctx context.Context, h protocol.Home, from string, w Watermark) (reached string, err error)

// Forgetter deletes the records of ended branches that the coordinator has forgotten, in the background.
//
// Ordering: the watermark is durable before any record below it is deleted. A call that finds no record
// reads the watermark afterwards, so it cannot mistake a deleted tombstone for a branch that never existed.
type Forgetter struct {
	log      *slog.Logger
	interval time.Duration // if 0, the pause between rounds depends on the watermark's age
	remove   RemoveFunc

	mu       sync.Mutex
	shards   map[protocol.Home]*shardCleanup
	verified string // see VerifiedRun

	wake chan struct{} // capacity 1
	stop context.CancelFunc
	end  chan struct{}
}

// shardCleanup is the state of one shard's rounds.
type shardCleanup struct {
	seen Watermark // the highest received
	done string    // the id up to which records have been deleted, or UnknownProgress
	// reopened is the lowest id that Reopen has received, or "". It lowers done only between rounds, and once done is known.
	reopened string
	// rewinds counts the resets of done, so that a round which was running during a reset leaves done unchanged.
	rewinds   int
	lastRound time.Time

	err                    error // of the last round
	failingSince, warnedAt time.Time
}

// Start starts the rounds of deletion. A shard's rounds are at least interval apart. If interval is 0, the pause
// between rounds grows with the coordinator's retention. Call Close to stop the rounds.
func (f *Forgetter) Start(log *slog.Logger, interval time.Duration, remove RemoveFunc) {
	ctx, cancel := context.WithCancel(context.Background())
	f.log, f.interval, f.remove, f.stop = log, max(interval, 0), remove, cancel
	f.shards = make(map[protocol.Home]*shardCleanup)
	f.wake, f.end = make(chan struct{}, 1), make(chan struct{})
	go f.run(ctx)
}

// Close stops the background work and waits for it.
func (f *Forgetter) Close() {
	f.stop()
	<-f.end
}

// Observe records a call's forgotten_below and verified_run. A forgotten_below counts only if it is the highest so far
// for the shard h.
func (f *Forgetter) Observe(h protocol.Home, below, verified string) {
	f.ObserveWatermark(h, Watermark{Below: below}, verified)
}

// ObserveWatermark is Observe for records that belong to one incarnation of one cluster.
func (f *Forgetter) ObserveWatermark(h protocol.Home, w Watermark, verified string) {
	if w.Below == "" || h.Shards == 0 {
		return
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	s := f.shards[h]
	if s == nil {
		s = &shardCleanup{done: UnknownProgress}
		f.shards[h] = s
	}
	if w.supersedes(s.seen) {
		s.seen = w
		f.wakeUp()
	}
	if verified != f.verified {
		f.verified = verified
		for _, s := range f.shards {
			s.done = UnknownProgress // another server may still have those records
			s.rewinds++
			s.lastRound = time.Time{}
		}
		f.wakeUp()
	}
}

// VerifiedRun returns the only run of the database server during which records may be deleted. During any other run,
// raising the watermark would hide lost commits. The result is empty if the coordinator sets no such condition.
func (f *Forgetter) VerifiedRun() string {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.verified
}

// Covers reports whether the transaction is below the highest watermark received.
func (f *Forgetter) Covers(h protocol.Home, transaction string) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	s := f.shards[h]
	return s != nil && transaction < s.seen.Below
}

// Reopen is called when a prepared branch has ended. If the branch's record is in the range that was already cleaned,
// the next round starts again from that record.
func (f *Forgetter) Reopen(h protocol.Home, transaction string) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if s := f.shards[h]; s != nil && (s.reopened == "" || transaction < s.reopened) {
		s.reopened = transaction
	}
}

// Failure returns the failure of the shard whose rounds have been failing for longest.
func (f *Forgetter) Failure() (oldest cleanup.Failure) {
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, s := range f.shards {
		if s.err != nil {
			oldest = oldest.Older(cleanup.FailingSince(s.failingSince, s.err))
		}
	}
	return oldest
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
		for _, h := range f.due() {
			if !f.round(ctx, h) {
				break
			}
		}
		select {
		case <-ctx.Done():
			return
		case <-time.After(cmp.Or(f.interval, minPause)):
		}
	}
}

// due returns the shards that need a round now. If another shard will need a round later, due wakes the background loop
// so that the loop looks again.
func (f *Forgetter) due() (due []protocol.Home) {
	f.mu.Lock()
	defer f.mu.Unlock()
	for h, s := range f.shards {
		if s.reopened != "" && s.done != UnknownProgress {
			s.done, s.reopened = min(s.done, s.reopened), ""
		}
		switch {
		case s.done != UnknownProgress && s.done >= s.seen.Below && s.err == nil:
		case time.Since(s.lastRound) >= f.pause(s):
			due = append(due, h)
		default:
			f.wakeUp()
		}
	}
	return due
}

// pause returns the time between a shard's last round and its next.
func (f *Forgetter) pause(s *shardCleanup) time.Duration {
	switch {
	case s.err != nil: // the pause doubles with each failure
		return min(s.lastRound.Sub(s.failingSince), maxPause)
	case f.interval > 0:
		return 0 // Forgetter.run has already waited for the interval
	}
	return min(time.Since(protocol.TimeOf(s.seen.Below))/pausesPerAge, maxPause)
}

// round cleans up one shard. It returns false if the rounds of the other shards are pointless: either ctx has ended, or
// the server's current run is not verified. In the second case, no round can succeed until a call names another run or
// watermark.
func (f *Forgetter) round(ctx context.Context, h protocol.Home) bool {
	f.mu.Lock()
	s := f.shards[h]
	before := *s
	f.mu.Unlock()

	reached, err := f.remove(ctx, h, before.done, before.seen)

	f.mu.Lock()
	defer f.mu.Unlock()
	if s.rewinds == before.rewinds {
		s.done = reached
	}
	if ctx.Err() != nil || errors.Is(err, evidence.ErrUnverified) {
		s.err = nil
		return false
	}
	s.lastRound, s.err = time.Now(), err
	if err == nil {
		return true
	}
	if before.err == nil {
		s.failingSince = s.lastRound
	}
	if time.Since(s.warnedAt) >= warningPeriod {
		s.warnedAt = s.lastRound
		f.log.Warn("deleting forgotten outcome rows failed; retrying", "shard", h.Shard, "error", err)
	}
	f.wakeUp()
	return true
}
