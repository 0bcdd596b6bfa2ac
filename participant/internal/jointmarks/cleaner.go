// Package jointmarks deletes the marks of joint commits that no prepared branch needs any more.
//
// A round takes these steps, and their order is what makes it safe:
//
//  1. It reads committed marks.
//  2. It waits for an interval.
//  3. It gets a listing of each database that those marks name.
//  4. It deletes, by id, the marks that no listing has.
//
// Every branch was prepared before its mark committed. So a branch that a later listing lacks has ended.
//
// The wait is not needed for safety. It lets a probe, or an application that has lost the response to its COMMIT, still find
// its mark. The time in an id is ignored, because it comes from the application's clock. Each instance of a service may
// run rounds at the same time.
package jointmarks

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/assent-tx/assent/internal/protocol/cleanup"
	"github.com/assent-tx/assent/internal/protocol/joint"
	"github.com/assent-tx/assent/internal/protocol/txnid"
	"github.com/assent-tx/assent/internal/text/logging"
)

const (
	defaultInterval = time.Minute
	// maxRoundMarks limits a round's memory to 16 MB of ids, and thus the clean-up to at most 16,000 marks a second.
	maxRoundMarks = 1_000_000
	batchMarks    = 500 // deleted in one local transaction
	// maxFailedBatches lets a round continue past a locked row, but not through every batch during an outage.
	maxFailedBatches = 3
)

// Table is one service's access to the marks of its joint commits.
type Table interface {
	// Scan calls visit for each committed mark until visit returns false. It waits for no open transaction.
	Scan(ctx context.Context, visit func(id txnid.ID, scope string) bool) error
	// Delete deletes the given marks, but never a row that says no.
	Delete(ctx context.Context, ids []txnid.ID) error
}

// Cleaner runs the rounds in the background. Its methods are safe for concurrent use, and accept a nil Cleaner.
type Cleaner struct {
	table    Table
	list     joint.ListFunc
	interval time.Duration
	maxMarks int
	log      *slog.Logger

	used     atomic.Bool
	firstUse chan struct{} // closed once used is set
	stop     context.CancelFunc
	running  sync.WaitGroup
	failure  atomic.Pointer[failure]

	// unlisted has the digests of the databases that the previous round could not list. Their marks are not read, so that
	// they cannot fill a round and starve the other marks. Only the rounds use it.
	unlisted map[string]bool
}

// failure describes consecutive rounds that have failed.
type failure struct {
	since  time.Time
	latest error
}

// Start starts the rounds. An interval of 0 selects the default. Call Close to stop them.
func Start(table Table, list joint.ListFunc, interval time.Duration, log *slog.Logger) *Cleaner {
	return start(&Cleaner{table: table, list: list, interval: cmp.Or(interval, defaultInterval), maxMarks: maxRoundMarks, log: log})
}

func start(c *Cleaner) *Cleaner {
	ctx, stop := context.WithCancel(context.Background())
	c.stop, c.firstUse = stop, make(chan struct{})
	c.running.Go(func() { c.run(ctx) })
	return c
}

// Close stops the rounds, and waits for them.
func (c *Cleaner) Close() {
	if c != nil {
		c.stop()
		c.running.Wait()
	}
}

// NoteUse records that the service takes part in joint commits. Until then, a Cleaner that has found no mark rests, so
// that other services do not pay for its scans.
func (c *Cleaner) NoteUse() {
	if c != nil && c.used.CompareAndSwap(false, true) {
		close(c.firstUse)
	}
}

// Used reports whether the Cleaner has found a mark, or NoteUse was called.
func (c *Cleaner) Used() bool { return c != nil && c.used.Load() }

// Failure reports whether the rounds keep failing.
func (c *Cleaner) Failure() cleanup.Failure {
	if c == nil {
		return cleanup.Failure{}
	}
	if f := c.failure.Load(); f != nil {
		return cleanup.FailingSince(f.since, f.latest)
	}
	return cleanup.Failure{}
}

func (c *Cleaner) run(ctx context.Context) {
	var failures logging.Streak
	for {
		err := c.round(ctx)
		if ctx.Err() != nil {
			return
		}
		if c.Used() { // otherwise nothing is known to grow
			c.record(err)
			failures.Report(c.log, err, "cannot delete the marks of joint commits; will retry")
		} else if err == nil {
			select {
			case <-c.firstUse:
			case <-ctx.Done():
			}
		}
	}
}

func (c *Cleaner) record(err error) {
	switch previous := c.failure.Load(); {
	case err == nil:
		c.failure.Store(nil)
	case previous == nil:
		c.failure.Store(&failure{time.Now(), err})
	default:
		c.failure.Store(&failure{previous.since, err})
	}
}

// group is the marks that have one scope.
type group struct {
	databases []string // digests
	ids       []txnid.ID
}

// round also deletes the marks that it has read before a scan failed. Otherwise a scan that never completes would delete none.
func (c *Cleaner) round(ctx context.Context) error {
	groups, readErr := c.read(ctx)
	select {
	case <-time.After(c.interval):
	case <-ctx.Done():
		return ctx.Err()
	}
	listings, listErr := c.listDatabases(ctx, groups)
	return errors.Join(readErr, listErr, c.deleteEnded(ctx, groups, listings))
}

func (c *Cleaner) read(ctx context.Context) (map[string]*group, error) {
	groups, marks := map[string]*group{}, 0
	err := c.table.Scan(ctx, func(id txnid.ID, scope string) bool {
		g := groups[scope]
		if g == nil {
			_, databases, valid := joint.ParseScope(scope)
			if !valid {
				return true
			}
			c.NoteUse()
			g = &group{databases: databases}
			groups[scope] = g
		}
		if !slices.ContainsFunc(g.databases, func(digest string) bool { return c.unlisted[digest] }) {
			g.ids = append(g.ids, id)
			marks++
		}
		return marks < c.maxMarks
	})
	if err != nil {
		return groups, fmt.Errorf("read the marks of joint commits: %w", err)
	}
	return groups, nil
}

// listing has the joint commits that have a prepared branch in one database.
type listing map[txnid.ID]bool

// listDatabases returns the listings that it can get, by digest. A database that is not registered is no failure: its
// applications fail their probes, so its marks stop growing. They stay, because the database may be registered again.
func (c *Cleaner) listDatabases(ctx context.Context, groups map[string]*group) (listings map[string]listing, failure error) {
	listings = map[string]listing{}
	unlisted := map[string]bool{}
	for _, scope := range slices.Sorted(maps.Keys(groups)) {
		for _, digest := range groups[scope].databases {
			if listings[digest] != nil || unlisted[digest] {
				continue
			}
			ids, err := c.list(ctx, digest)
			if err != nil {
				unlisted[digest] = true
				if !errors.Is(err, joint.ErrUnregistered) {
					failure = cmp.Or(failure, fmt.Errorf("the marks of joint commits are kept: %w", err))
				}
				continue
			}
			listings[digest] = listing{}
			for _, id := range ids {
				listings[digest][id] = true
			}
		}
	}
	c.unlisted = unlisted
	return listings, failure
}

func (c *Cleaner) deleteEnded(ctx context.Context, groups map[string]*group, listings map[string]listing) (failure error) {
	failedBatches := 0
	for _, g := range groups {
		ended := slices.DeleteFunc(g.ids, func(id txnid.ID) bool {
			return slices.ContainsFunc(g.databases, func(digest string) bool { return listings[digest] == nil || listings[digest][id] })
		})
		for batch := range slices.Chunk(ended, batchMarks) {
			if err := c.table.Delete(ctx, batch); err != nil {
				failure = fmt.Errorf("delete the marks of joint commits: %w", err)
				if failedBatches++; failedBatches == maxFailedBatches {
					return failure
				}
			}
		}
	}
	return failure
}
