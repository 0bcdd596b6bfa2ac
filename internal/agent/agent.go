package agent

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/assent-tx/assent/internal/protocol/localcommit"
	"github.com/assent-tx/assent/internal/sdk/agentlink"
	"github.com/assent-tx/assent/participant"
)

// Agent runs a database or queue as a participant in transactions.
type Agent struct {
	settings  *Settings
	baseURL   string
	backend   Backend
	db        Database // the backend, if it is a Database; otherwise nil
	resource  participant.Resource
	coord     *coordinator
	registrar *participant.Registrar
	metrics   *Metrics
	log       *slog.Logger
	suspect   map[string]int  // orphan candidates, with the number of consecutive sweeps that have seen each
	warned    map[string]bool // branches for which a warning has been logged

	unrecorded []string // suspects that the coordinator's log has lost, and for which its sweep has been requested

	jointBranches jointBranches // see joint_recovery.go

	registered atomic.Bool   // the coordinator has accepted a registration of this process
	adopted    atomic.Bool   // the coordinator has stored such a registration while the service was draining
	announced  chan struct{} // receives a value after a registration

	rejection atomic.Pointer[string] // why the coordinator last rejected a registration; nil if it never has
}

// Open opens the database. The coordinator will call it under baseURL. Open may be retried after an
// UnreachableError. A nil registerer disables metrics.
func Open(ctx context.Context, s *Settings, baseURL string, registerer prometheus.Registerer, log *slog.Logger) (*Agent, error) {
	s, err := s.complete()
	if err != nil {
		return nil, err
	}
	log = slog.New(limitRepeats(log.Handler()))
	coord, err := newCoordinator(s, log)
	if err != nil {
		return nil, fmt.Errorf("agent of %s: coordinator: %w", s.Service, err)
	}
	// The database registers its metrics last, so an agent that fails to open leaves none registered.
	registerer = prometheus.WrapRegistererWith(prometheus.Labels{"service": s.Service}, registerer)
	a := &Agent{
		settings: s, baseURL: baseURL, coord: coord, metrics: newMetrics(), log: log.With("service", s.Service),
		suspect: map[string]int{}, warned: map[string]bool{}, announced: make(chan struct{}, 1),
	}
	a.registrar = participant.NewRegistrar(coord.nodes, s.Service, participant.RegistrarConfig{
		Registration: a.registration,
		OnRegistered: func() {
			a.registered.Store(true)
			select {
			case a.announced <- struct{}{}:
			default:
			}
			a.log.Info("registered", "coordinator", coord.nodes.String(), "at", baseURL)
		},
	})
	backend, err := s.Database.Open(ctx, &Environment{
		Service: s.Service, MaxInFlight: s.MaxInFlight, FinishOnly: s.FinishOnly, Logger: log, Metrics: a.metrics, Registerer: registerer,
		RequestSweep:     a.requestSweep,
		SyncRegistration: a.registrar.Sync, OperationsPending: a.OperationsPending, UnchangedOperations: a.UnchangedOperations,
		Rejection: a.Rejection, ListJoint: coord.listJoint, JointMarksInterval: s.JointMarksInterval,
		AddJointProblems: a.addJointProblems,
	})
	if err == nil {
		err = a.attach(backend, registerer)
	}
	if err != nil {
		a.Close()
		return nil, fmt.Errorf("agent of %s: %w", s.Service, err)
	}
	return a, nil
}

// attach finds out which parts the backend has, and registers the metrics for them.
func (a *Agent) attach(backend Backend, registerer prometheus.Registerer) error {
	a.backend = backend
	a.db, _ = backend.(Database)
	var collectors []prometheus.Collector
	if branches, ok := backend.(participant.Resource); ok {
		a.resource, collectors = branches, a.metrics.branchCollectors(backend)
	}
	if actions, ok := backend.(participant.ActionResource); ok {
		metered := newMeteredActions(a.resource, actions)
		a.resource, collectors = metered, append(collectors, metered.calls, metered.seconds)
	}
	if a.resource == nil {
		return errors.New("the backend has neither prepared branches nor actions")
	}
	if connection, ok := a.settings.Database.(interface{ certificateCollectors() []prometheus.Collector }); ok {
		collectors = append(collectors, connection.certificateCollectors()...)
	}
	for _, c := range append(collectors, cleanupGauge(backend)) {
		if err := registerer.Register(c); err != nil {
			return err
		}
	}
	return nil
}

// Resource returns the handler of the coordinator's calls, whether they arrive over HTTP or in process.
func (a *Agent) Resource() participant.Resource { return a.resource }

// Registered reports whether the coordinator has accepted a registration of this agent.
func (a *Agent) Registered() bool { return a.registered.Load() }

// getsCalls reports whether the coordinator has stored a registration of this agent, if only for the rest of a drain.
func (a *Agent) getsCalls() bool { return a.registered.Load() || a.adopted.Load() }

// Rejection explains why the coordinator rejects the agent's first registration, or is empty if it does not. The agent still
// gets calls meanwhile if an earlier process has registered its address.
func (a *Agent) Rejection() string {
	if why := a.rejection.Load(); why != nil && !a.getsCalls() {
		return *why
	}
	return ""
}

// Run registers the agent, maintains its registration and sweeps for orphans until ctx is done. It then deregisters
// the agent, so keep serving until it returns. It returns early if the coordinator rejects the registration permanently.
func (a *Agent) Run(ctx context.Context) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	var swept sync.WaitGroup
	if a.db != nil {
		swept.Go(func() { a.sweepForever(ctx) })
		swept.Go(func() { a.requestComparison(ctx) })
	}
	if db, ok := a.backend.(JointDatabase); ok {
		swept.Go(func() { a.recoverJointForever(ctx, db) })
		swept.Go(func() { a.announceJointProblems(ctx) })
	}
	defer swept.Wait()
	defer cancel()
	reporting := agentlink.OnRejected(ctx, func(why string) { a.rejection.Store(&why) })
	return a.registrar.Run(agentlink.OnAdopted(reporting, func() { a.adopted.Store(true) }))
}

// requestComparison has the coordinator verify a database that decides local commits, once the agent has registered.
// The agent's previous process may have used a copy of the database, too briefly for the coordinator to notice.
func (a *Agent) requestComparison(ctx context.Context) {
	select {
	case <-a.announced:
	case <-ctx.Done():
		return
	}
	for name := range a.registration().Actions {
		if localcommit.IsCheck(name) {
			a.requestSweep(ctx)
		}
	}
}

func (a *Agent) registration() participant.Registration {
	r := a.backend.Registration(a.baseURL)
	r.Instance, r.RequireKeys = a.settings.Instance, a.settings.RequireKeys
	r.LockPartitions, r.LockPartitionDepth = a.settings.LockPartitions, a.settings.LockPartitionDepth
	r.Zone = strings.TrimSpace(a.settings.Zone)
	r.Limits = a.settings.limits()
	r.HTTP.Batch = a.baseURL + "/batch" // also for a backend that has only actions
	if a.settings.NoBatch {
		r.HTTP.Batch = ""
	}
	for name, action := range r.Actions { // in any order: the result is a map
		if action.Timeout == "" {
			action.Timeout = a.settings.ActionTimeout.String()
			r.Actions[name] = action
		}
	}
	return r
}

// Close releases the agent's resources. Run must have returned. Prepared branches stay prepared.
func (a *Agent) Close() {
	if a.backend != nil {
		a.backend.Close()
	}
	a.coord.close()
}
