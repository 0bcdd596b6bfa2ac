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
	"github.com/assent-tx/assent/internal/node/schedule"
	"github.com/assent-tx/assent/internal/protocol/wire"
)

const (
	interval      = 10 * time.Second // between the checks of a service
	shortInterval = 3 * time.Second  // while it has no verified run

	maxRunning   = 128
	maxComparing = 4

	// Instances follow a failover at different moments, so a split is reported only once it has lasted for minSplit.
	minSplit = 5 * time.Second
	// minFailure leaves a short outage to the findings about calls.
	minFailure  = 5 * time.Minute
	maxReported = 1000
)

// Verifier watches the services that report their server's run, and compares any other on request. It is safe for
// concurrent use.
type Verifier struct {
	coordinator Cluster
	log         *slog.Logger
	comparing   chan struct{} // a semaphore
	lookingUp   chan struct{} // likewise
	schedule    schedule.Schedule[*entry]
	keeping     sync.Mutex // held by keepEvidence

	mu       sync.Mutex
	kept     map[string]bool   // the services whose records the recovery list needs
	services map[uint64]*entry // by generation, which is unique among all services
}

// entry is the schedule of one service. Verifier.mu guards it.
type entry struct {
	schedule.Task
	progress
	service   *txn.Service // as of the latest tick
	notified  bool         // check it even if it has never reported a run
	suspected bool         // the next check compares even if the run is the verified one
	awaited   bool         // an operator waits for the running check
	searched  bool         // for the marks that a restored backup lacks
	failure   wire.SweepError
}

// New returns a Verifier. It does nothing until Run is called.
func New(c Cluster, log *slog.Logger) *Verifier {
	v := &Verifier{
		coordinator: c, log: log, services: map[uint64]*entry{},
		comparing: make(chan struct{}, maxComparing), lookingUp: make(chan struct{}, maxMarkLookups),
	}
	v.schedule = schedule.Schedule[*entry]{MaxRunning: maxRunning, Lock: &v.mu, Entries: v.entries, Begin: v.begin}
	return v
}

// Run checks services until stop is closed, and returns when no check is running.
func (v *Verifier) Run(stop <-chan struct{}) {
	var others sync.WaitGroup
	defer others.Wait()
	others.Go(func() { v.probeUnwatched(stop) })
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	others.Go(func() { v.keepEvidenceRegularly(ctx) })
	v.schedule.Run(stop)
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
	e.notified, e.Due = true, time.Time{}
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
	v.entry(service).Requested = true
}

func (v *Verifier) entry(service *txn.Service) *entry {
	e := v.services[service.Generation]
	if e == nil {
		e = &entry{service: service}
		v.services[service.Generation] = e
	}
	return e
}

// entries returns those of the services that are watched or have a reason for a check. It drops the entries of services
// that are gone.
func (v *Verifier) entries() (entries []*entry) {
	v.mu.Lock()
	defer v.mu.Unlock()
	kept := 0
	for _, service := range v.coordinator.Services() {
		watched := service.Verification.Run != ""
		if !watched && v.services[service.Generation] == nil {
			continue
		}
		kept++
		e := v.entry(service)
		e.service = service
		if watched || e.notified || e.Requested {
			entries = append(entries, e)
		}
	}
	if kept < len(v.services) {
		v.dropRemoved()
	}
	return entries
}

func (v *Verifier) dropRemoved() {
	for generation, e := range v.services { // order does not matter: services are independent
		if service := v.coordinator.Service(e.service.Name); service == nil || service.Generation != generation {
			e.Cancel()
			delete(v.services, generation)
		}
	}
}

func (v *Verifier) begin(e *entry, requested bool) schedule.Work {
	service, p, suspected := e.service, e.progress, e.suspected
	e.suspected = false
	e.awaited = requested
	searched := e.searched && !requested
	return func(ctx context.Context) func() {
		err := v.check(ctx, service, &p, requested, suspected)
		if err != nil && suspected {
			v.Suspect(service.Name)
		}
		if err == nil && !searched && (requested || !time.Now().Before(p.nextSearch)) {
			searched, err = v.searchMarks(ctx, service, &p)
		}
		return func() {
			e.searched = searched
			v.finish(e, &p, err)
		}
	}
}

// finish keeps the result of a check and schedules the next. v.mu must be held.
func (v *Verifier) finish(e *entry, p *progress, err error) {
	now := time.Now()
	e.progress, e.Due = *p, now.Add(interval)
	if service := v.coordinator.Service(e.service.Name); service != nil && service.Verification.Run == txn.NoRun {
		e.Due = now.Add(shortInterval)
	}
	since := cmp.Or(e.failure.Since, now)
	e.failure = wire.SweepError{}
	switch {
	case err == nil:
		e.notified = false
	case e.awaited:
		e.comparison = wire.Comparison{At: now, Error: rm.Printable(err.Error(), rm.MaxReasonBytes)}
	case !errors.Is(err, errSplit):
		e.failure = wire.SweepError{Service: e.service.Name, Error: rm.Printable(err.Error(), rm.MaxReasonBytes), Since: since}
	}
	e.awaited = false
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
	c.Running = e.Requested || e.awaited
	if warning := e.joint.recentWarning(); warning != "" && !slices.Contains(c.Unverified, warning) {
		c.Unverified = append(slices.Clip(c.Unverified), warning)
	}
	return c
}

// Report returns the services with problems, and those whose checks keep failing. It does not wait for a check.
func (v *Verifier) Report() (problems []wire.DatabaseProblem, failures []wire.SweepError) {
	v.mu.Lock()
	defer v.mu.Unlock()
	for _, service := range v.coordinator.Services() {
		stored, e := &service.Verification, v.services[service.Generation]
		p := wire.DatabaseProblem{Service: service.Name, Lost: len(stored.Lost), Aborted: len(stored.Aborted), Unknown: len(stored.Unknown)}
		if p.Lost > 0 {
			p.LostSince, p.Partial = unixMs(stored.SinceMs), stored.More || stored.Caveat != ""
			p.JointWarning = jointWarningIn(stored.Caveat)
		}
		if e != nil && e.joint.isRecent() {
			p.JointWarning, p.ChangedAt = cmp.Or(p.JointWarning, e.joint.warning), e.joint.changed
		}
		if e != nil && e.splitFor >= minSplit {
			p.Servers, p.SplitSince = e.servers, e.splitSince
		}
		if (p.Lost+len(p.Servers) > 0 || p.JointWarning != "") && len(problems) < maxReported {
			problems = append(problems, p)
		}
		if e != nil && e.failure.Error != "" && time.Since(e.failure.Since) >= minFailure && len(failures) < maxReported {
			failures = append(failures, e.failure)
		}
	}
	return problems, failures
}
