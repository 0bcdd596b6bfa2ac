package lostcommits

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"slices"
	"sync"
	"time"

	"github.com/assent-tx/assent/internal/core/txn"
	"github.com/assent-tx/assent/internal/node/rm"
	"github.com/assent-tx/assent/internal/protocol/wire"
)

const (
	interval      = 10 * time.Second // between the checks of a service
	shortInterval = 3 * time.Second  // while it has no verified run

	tick          = 250 * time.Millisecond
	startsPerTick = 16
	maxRunning    = 128
	maxComparing  = 4

	// Instances follow a failover at different moments, so a split is reported only once it has lasted for minSplit.
	minSplit = 5 * time.Second
	// minFailure leaves a short outage to the findings about calls.
	minFailure  = 5 * time.Minute
	maxReported = 1000
)

// Verifier watches the services that report their server's run, and compares any other on request. It is safe for
// concurrent use.
type Verifier struct {
	coordinator Coordinator
	log         *slog.Logger
	comparing   chan struct{} // a semaphore
	lookingUp   chan struct{} // likewise

	mu       sync.Mutex
	services map[uint64]*entry // by generation, which is unique among all services
	running  int
}

// entry is the schedule of one service. Verifier.mu guards it.
type entry struct {
	progress
	name      string
	due       time.Time
	notified  bool               // check it even if it has never reported a run
	suspected bool               // the next check compares even if the run is the verified one
	requested bool               // an operator waits for the next check
	awaited   bool               // an operator waits for the running one
	cancel    context.CancelFunc // nil unless a check is running
	failure   wire.SweepError
}

// New returns a Verifier. It does nothing until Run is called.
func New(c Coordinator, log *slog.Logger) *Verifier {
	return &Verifier{
		coordinator: c, log: log, services: map[uint64]*entry{},
		comparing: make(chan struct{}, maxComparing), lookingUp: make(chan struct{}, maxMarkLookups),
	}
}

// Run checks services until stop is closed, and returns when no check is running.
func (v *Verifier) Run(stop <-chan struct{}) {
	var checks sync.WaitGroup
	defer checks.Wait()
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	ticker := time.NewTicker(tick)
	defer ticker.Stop()
	for {
		select {
		case <-ticker.C:
			v.startDue(ctx, &checks)
		case <-stop:
			return
		}
	}
}

// Notify schedules a check of a service that says that it reports its run.
func (v *Verifier) Notify(name string) {
	service := v.coordinator.Service(name)
	if service == nil {
		return
	}
	v.mu.Lock()
	defer v.mu.Unlock()
	e := v.entry(service)
	e.notified, e.due = true, time.Time{}
}

// Suspect makes the next check of a watched service compare its commits. An instance may have used another server
// for a moment, between two checks.
func (v *Verifier) Suspect(name string) {
	service := v.coordinator.Service(name)
	if service == nil || service.Verification.Run == "" {
		return
	}
	v.mu.Lock()
	defer v.mu.Unlock()
	v.entry(service).suspected = true
}

// Request schedules a comparison, whether or not the service's server has changed.
func (v *Verifier) Request(service *txn.Service) {
	v.mu.Lock()
	defer v.mu.Unlock()
	v.entry(service).requested = true
}

func (v *Verifier) entry(service *txn.Service) *entry {
	e := v.services[service.Generation]
	if e == nil {
		e = &entry{name: service.Name}
		v.services[service.Generation] = e
	}
	return e
}

// due returns the services to check, most urgent first. It drops the entries of services that are gone.
func (v *Verifier) due() []*txn.Service {
	var requested, periodic []*txn.Service
	now, kept := time.Now(), 0
	for _, service := range v.coordinator.Services() {
		watched := service.Verification.Run != ""
		if !watched && v.services[service.Generation] == nil {
			continue
		}
		kept++
		switch e := v.entry(service); {
		case e.cancel != nil:
		case e.requested:
			requested = append(requested, service)
		case (watched || e.notified) && !now.Before(e.due):
			periodic = append(periodic, service)
		}
	}
	slices.SortFunc(periodic, func(a, b *txn.Service) int { return v.entry(a).due.Compare(v.entry(b).due) })
	if kept < len(v.services) {
		v.dropRemoved()
	}
	return append(requested, periodic...)
}

func (v *Verifier) dropRemoved() {
	for generation, e := range v.services { // order does not matter: services are independent
		if service := v.coordinator.Service(e.name); service == nil || service.Generation != generation {
			if e.cancel != nil {
				e.cancel()
			}
			delete(v.services, generation)
		}
	}
}

func (v *Verifier) startDue(ctx context.Context, checks *sync.WaitGroup) {
	v.mu.Lock()
	defer v.mu.Unlock()
	due := v.due()
	for _, service := range due[:min(len(due), startsPerTick, maxRunning-v.running)] {
		ctx, cancel := context.WithCancel(ctx)
		e := v.entry(service)
		p, requested, suspected := e.progress, e.requested, e.suspected
		e.suspected = false
		e.cancel, e.awaited, e.requested = cancel, requested, false
		v.running++
		checks.Go(func() {
			defer cancel()
			err := v.check(ctx, service, &p, requested || suspected)
			if err != nil && suspected {
				v.Suspect(service.Name)
			}
			v.finish(e, &p, err)
		})
	}
}

// finish keeps the result of a check and schedules the next.
func (v *Verifier) finish(e *entry, p *progress, err error) {
	v.mu.Lock()
	defer v.mu.Unlock()
	v.running--
	now := time.Now()
	e.progress, e.due = *p, now.Add(interval)
	if service := v.coordinator.Service(e.name); service != nil && service.Verification.Run == txn.NoRun {
		e.due = now.Add(shortInterval)
	}
	since := cmp.Or(e.failure.Since, now)
	e.failure = wire.SweepError{}
	switch {
	case err == nil:
		e.notified = false
	case e.awaited:
		e.comparison = wire.Comparison{At: now, Error: rm.Printable(err.Error(), rm.MaxReasonBytes)}
	case !errors.Is(err, errSplit):
		e.failure = wire.SweepError{Service: e.name, Error: rm.Printable(err.Error(), rm.MaxReasonBytes), Since: since}
	}
	e.cancel, e.awaited = nil, false
}

// Comparison describes the latest comparison of a service.
func (v *Verifier) Comparison(name string) wire.Comparison {
	service := v.coordinator.Service(name)
	if service == nil {
		return wire.Comparison{}
	}
	v.mu.Lock()
	defer v.mu.Unlock()
	e := v.entry(service)
	c := e.comparison
	c.Running = e.requested || e.awaited
	return c
}

// Report returns the services with problems, and those whose checks keep failing. It does not wait for a check.
func (v *Verifier) Report() (problems []wire.DatabaseProblem, failures []wire.SweepError) {
	v.mu.Lock()
	defer v.mu.Unlock()
	for _, service := range v.coordinator.Services() {
		stored, e := &service.Verification, v.services[service.Generation]
		p := wire.DatabaseProblem{Service: service.Name, Lost: len(stored.Lost), Aborted: len(stored.Aborted)}
		if p.Lost > 0 {
			p.LostSince, p.Partial = unixMs(stored.SinceMs), stored.More || stored.Caveat != ""
		}
		if e != nil && e.splitFor >= minSplit {
			p.Servers, p.SplitSince = e.servers, e.splitSince
		}
		if p.Lost+len(p.Servers) > 0 && len(problems) < maxReported {
			problems = append(problems, p)
		}
		if e != nil && e.failure.Error != "" && time.Since(e.failure.Since) >= minFailure && len(failures) < maxReported {
			failures = append(failures, e.failure)
		}
	}
	return problems, failures
}
