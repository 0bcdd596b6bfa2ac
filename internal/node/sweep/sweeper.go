package sweep

import (
	"cmp"
	"context"
	"log/slog"
	"slices"
	"sync"
	"time"

	"github.com/assent-tx/assent/internal/node/rm"
	"github.com/assent-tx/assent/internal/node/schedule"
	"github.com/assent-tx/assent/internal/protocol/backoff"
	"github.com/assent-tx/assent/internal/protocol/problem"
	"github.com/assent-tx/assent/internal/protocol/wire"
)

const (
	interval     = 5 * time.Minute // between the sweeps of a service
	firstBackoff = 5 * time.Second // after a failed sweep; doubles up to interval
	minGap       = 2 * time.Second // between the starts of two sweeps of a service, however often they are requested

	maxRunning = 64

	maxOrphansPerService = 100  // kept for reports
	maxReported          = 1000 // limit on orphans, and on errors, in a Report
)

// Sweeper sweeps each service periodically, when the service registers, and on request. Findings are kept only in
// memory, so a node that takes over starts by sweeping every service. Sweeper is safe for concurrent use.
type Sweeper struct {
	coordinator Coordinator
	cluster     string
	log         *slog.Logger
	schedule    schedule.Schedule[*entry]

	mu       sync.Mutex
	services map[string]*entry
}

// entry is the schedule and the findings of one service. Sweeper.mu guards it.
type entry struct {
	schedule.Task
	service Service
	backoff time.Duration // zero after a sweep that left nothing to retry

	orphans []wire.Orphan
	count   int // all orphans, including those that were not kept
	failure wire.SweepError

	problems []problem.Problem // as of the latest listing
	starved  bool              // likewise
	cleanup  wire.SweepError   // likewise
}

// New returns a Sweeper for the cluster with the given id.
func New(c Coordinator, cluster string, log *slog.Logger) *Sweeper {
	s := &Sweeper{coordinator: c, cluster: cluster, log: log, services: make(map[string]*entry)}
	s.schedule = schedule.Schedule[*entry]{MaxRunning: maxRunning, MinGap: minGap, Lock: &s.mu, Entries: s.entries, Begin: s.begin}
	return s
}

// Run sweeps until stop is closed, and returns when no sweep is running.
func (s *Sweeper) Run(stop <-chan struct{}) { s.schedule.Run(stop) }

// Request schedules a sweep of a service, ahead of the periodic sweeps. It does not block.
func (s *Sweeper) Request(service string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if e := s.services[service]; e != nil { // otherwise it is due as soon as it is known
		e.Requested = true
	}
}

// entries returns an entry for each registered service, and drops the entries of services that are gone.
func (s *Sweeper) entries() []*entry {
	services := s.coordinator.Services()
	s.mu.Lock()
	defer s.mu.Unlock()
	for name, e := range s.services {
		if current, ok := services[name]; !ok || current.Generation != e.service.Generation {
			e.Cancel()
			delete(s.services, name)
		}
	}
	now := time.Now()
	entries := make([]*entry, 0, len(services))
	for name, service := range services {
		e := s.services[name]
		if e == nil {
			e = &entry{service: service}
			e.Due = now
			s.services[name] = e
		}
		if e.service != service {
			e.service, e.Requested = service, true
		}
		entries = append(entries, e)
	}
	return entries
}

func (s *Sweeper) begin(e *entry, _ bool) schedule.Work {
	service := e.service
	return func(ctx context.Context) func() {
		orphans, complete, err := s.sweep(ctx, service)
		return func() { s.finish(e, orphans, complete, err) }
	}
}

// finish records the result of a sweep and schedules the next. s.mu must be held.
func (s *Sweeper) finish(e *entry, orphans []wire.Orphan, complete bool, err error) {
	if complete || len(orphans) > e.count { // a failed sweep does not prove that an orphan is gone
		if len(orphans) > e.count {
			s.log.Error("branches remain prepared although no transaction will end them: see assent status",
				"service", e.service.Name, "branches", len(orphans))
		}
		e.orphans, e.count = slices.Clone(orphans[:min(len(orphans), maxOrphansPerService)]), len(orphans)
	}
	switch {
	case err == nil:
		e.failure = wire.SweepError{}
	case e.failure.Error == "":
		e.failure = wire.SweepError{Service: e.service.Name, Since: time.Now()}
		fallthrough
	default:
		e.failure.Error = rm.Printable(err.Error(), rm.MaxReasonBytes)
	}
	// Another service's branch is usually gone once that service has been swept. An unrecorded branch is gone once the client
	// of an open transaction has repeated the lost step.
	transient := func(o wire.Orphan) bool {
		return o.Error != "" || o.Cause == wire.OrphanOtherService || o.Cause == wire.OrphanMarkOpen || o.Cause == wire.OrphanUnrecorded
	}
	if err != nil || slices.ContainsFunc(e.problems, isUrgent) || slices.ContainsFunc(orphans, transient) {
		e.backoff = backoff.Of(firstBackoff, interval).Next(e.backoff)
	} else {
		e.backoff = 0
	}
	e.Due = time.Now().Add(cmp.Or(e.backoff, interval))
}

// Report holds the findings of the latest sweeps, sorted by service name.
type Report struct {
	Orphans []wire.Orphan  // capped; a branch that several services list appears once
	Counts  map[string]int // total number of orphans, by service
	Errors  []wire.SweepError

	Problems      []problem.Problem
	Starved       []string // the services whose checks get no connection from a pooler
	CleanupErrors []wire.SweepError
}

// Report returns the current findings. It does not wait for a sweep.
func (s *Sweeper) Report() Report {
	s.mu.Lock()
	defer s.mu.Unlock()
	var withProblems []*entry
	for _, e := range s.services {
		if e.count > 0 || e.failure.Error != "" || len(e.problems) > 0 || e.starved || e.cleanup.Service != "" {
			withProblems = append(withProblems, e)
		}
	}
	slices.SortFunc(withProblems, func(a, b *entry) int { return cmp.Compare(a.service.Name, b.service.Name) })
	var r Report
	seen := make(map[wire.ListedBranch]bool)
	for _, e := range withProblems {
		if e.failure.Error != "" && len(r.Errors) < maxReported {
			r.Errors = append(r.Errors, e.failure)
		}
		r.Problems = append(r.Problems, e.problems...)
		if e.starved && len(r.Starved) < maxReported {
			r.Starved = append(r.Starved, e.service.Name)
		}
		if e.cleanup.Service != "" && len(r.CleanupErrors) < maxReported {
			r.CleanupErrors = append(r.CleanupErrors, e.cleanup)
		}
		if e.count > 0 {
			if r.Counts == nil {
				r.Counts = make(map[string]int)
			}
			r.Counts[e.service.Name] = e.count
		}
		for _, o := range e.orphans {
			if id := (wire.ListedBranch{Transaction: o.Transaction, Branch: o.Branch}); !seen[id] && len(r.Orphans) < maxReported {
				seen[id] = true
				r.Orphans = append(r.Orphans, o)
			}
		}
	}
	return r
}
