package sqlagent

import (
	"context"
	"errors"
	"maps"
	"slices"
	"time"

	"github.com/assent-tx/assent/internal/agent/sqlagent/change"
	"github.com/assent-tx/assent/participant"
)

// A migration can invalidate what was derived from the catalog, but must never stop the agent. So the agent derives its
// file periodically. An operation that no longer fits is disabled. If the result for an operation differs, it replaces
// the old version as if the file had changed. The operation's calls are retried until the new version is in effect.

const (
	minDeriveInterval = 2 * time.Second
	maxDeriveInterval = 30 * time.Second
	// derivePause is the pause after reading the catalog, as a multiple of the time that the reading took.
	derivePause = 20
)

// rederived is a newly derived file that should replace base.current.
type rederived struct {
	base *versions
	file operationsFile
}

// deriveAndReplace derives a file and makes it the current file, but does not register it. previous is nil
// for the first file.
func (c *Catalog) deriveAndReplace(ctx context.Context, file, previous operationsFile) (before *versions) {
	c.deriving.Lock()
	defer c.deriving.Unlock()
	file, problems := c.deriver().derive(ctx, file)
	c.markMisfits(file, file, problems)
	c.logRounding(file)
	return c.versions.Swap(&versions{current: file, previous: previous})
}

func (c *Catalog) deriver() deriver {
	return deriver{
		dialect: c.dialect, readTable: c.readTable, check: c.check, facts: c.facts, creates: true, heldTargets: &c.heldTargets, mover: c.mover,
	}
}

// followMigrations periodically derives the file again. It has its own goroutine, because the goroutine that watches
// the file may wait a long time for the coordinator.
func (c *Catalog) followMigrations(ctx context.Context) {
	for pause := minDeriveInterval; ; {
		select {
		case <-ctx.Done():
			return
		case <-time.After(pause):
		}
		if c.versions.Load().current.mayHaveIncidents(c.dialect) || len(c.listedIncidents()) > 0 {
			c.followIncidents(ctx)
		}
		began := time.Now()
		conclusive := c.rederive(ctx)
		pause = minDeriveInterval
		if conclusive { // otherwise rederive may have waited for a migration, and should run again soon
			pause = min(max(pause, derivePause*time.Since(began)), maxDeriveInterval)
		}
	}
}

// rederive compares the current file with the database's catalog, and reports whether it could check every operation.
func (c *Catalog) rederive(ctx context.Context) (conclusive bool) {
	c.deriving.Lock()
	defer c.deriving.Unlock()
	defer c.mover.wake()
	base := c.versions.Load()
	file, problems := c.deriver().derive(ctx, base.current)
	changed, err := c.inspector.findRoutines(ctx, base.current)
	c.routineFailures.Report(c.log, err, "an operation's functions could not be checked; will retry", "file", c.path)
	c.redeclares.CompareAndSwap(false, changed)
	c.inspector.refreshNumericText(ctx, base.current)
	if rescaled := c.logRounding(base.current); c.markMisfits(base.current, file, problems) || rescaled {
		c.requestSweep(ctx)
	}
	if !maps.Equal(file, base.current) {
		c.rederived.Store(&rederived{base, file})
	}
	for _, problem := range problems {
		if errors.Is(problem, ErrUnchecked) {
			return false
		}
	}
	return true
}

// markMisfits updates the fields outdated and disabled of a file's templates from the results of derive. It reports
// whether it has disabled or enabled an operation.
func (c *Catalog) markMisfits(file, derived operationsFile, problems map[string]error) (changed bool) {
	var unchecked error
	for _, source := range file.sources() {
		t, problem := file[source.Name], problems[source.Name]
		if errors.Is(problem, ErrUnchecked) {
			unchecked = problem
			continue
		}
		t.derived.outdated.Store(problem != nil || derived[source.Name] != t)
		if problem == nil {
			if t.disabled.Swap(nil) != nil {
				changed = true
				c.log.Info("an operation is enabled again", "file", c.path, "operation", source.Name)
			}
			continue
		}
		cause := participant.No(problem.Error()).Error() // No truncates the text to the limit of a reason
		if before := t.disabled.Swap(&cause); before == nil || *before != cause {
			changed = true
			c.log.Error("an operation is disabled until the file or the database is corrected", "file", c.path, "error", problem)
		}
	}
	c.deriveFailures.Report(c.log, unchecked, "an operation could not be derived; will retry", "file", c.path)
	return changed
}

// hasMisfits reports whether markMisfits has disabled an operation.
func (f operationsFile) hasMisfits() bool {
	return slices.ContainsFunc(f.sources(), func(source *change.Operation) bool { return f[source.Name].disabled.Load() != nil })
}

// installRederived switches to the latest result of rederive, unless the file has been replaced since.
func (c *Catalog) installRederived(ctx context.Context) {
	next := c.rederived.Swap(nil)
	if next == nil || next.base != c.versions.Load() {
		return
	}
	c.log.Info("a table has changed; the operations derived from it take effect once the coordinator has applied them", "file", c.path)
	c.versions.Store(&versions{current: next.file, previous: next.base.current})
	if err := c.applyOrRevert(ctx, next.base); err != nil && ctx.Err() == nil {
		c.log.Error("cannot register the operations that were derived again; will retry", "file", c.path, "error", err)
	}
}
