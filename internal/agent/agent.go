package agent

import (
	"context"
	"fmt"
	"log/slog"
	"sync"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/assent-tx/assent/participant"
)

// Agent is a database that takes part in transactions.
type Agent struct {
	settings *Settings
	baseURL  string
	db       Database
	coord    *coordinator
	metrics  *Metrics
	log      *slog.Logger
	suspect  map[string]bool // branches that the sweep before saw
	warned   map[string]bool // branches that were warned of
}

// Open opens the database, which the coordinator is to call below baseURL. After an
// UnreachableError it may be tried again. A nil registerer is for no metrics.
func Open(ctx context.Context, s *Settings, baseURL string, registerer prometheus.Registerer, log *slog.Logger) (*Agent, error) {
	s, err := s.complete()
	if err != nil {
		return nil, err
	}
	coord, err := newCoordinator(s, log)
	if err != nil {
		return nil, fmt.Errorf("agent of %s: coordinator: %w", s.Service, err)
	}
	// The database registers its metrics last. So there are none of an agent that did not open.
	registerer = prometheus.WrapRegistererWith(prometheus.Labels{"service": s.Service}, registerer)
	a := &Agent{
		settings: s, baseURL: baseURL, coord: coord, metrics: newMetrics(), log: log.With("service", s.Service),
		suspect: map[string]bool{}, warned: map[string]bool{},
	}
	a.db, err = s.Database.Open(ctx, &Environment{Service: s.Service, MaxInFlight: s.MaxInFlight, Logger: log, Metrics: a.metrics, Registerer: registerer})
	if err == nil {
		err = a.metrics.register(registerer, a.db)
	}
	if err != nil {
		a.Close()
		return nil, fmt.Errorf("agent of %s: %w", s.Service, err)
	}
	return a, nil
}

// Resource takes the coordinator's calls, wherever they come from.
func (a *Agent) Resource() participant.Resource { return a.db }

// Run registers the agent, keeps its registration and sweeps, until ctx ends. It returns early if the
// coordinator refuses the registration for good.
func (a *Agent) Run(ctx context.Context) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	var swept sync.WaitGroup
	swept.Go(func() { a.sweepForever(ctx) })
	defer swept.Wait()
	defer cancel()
	return participant.KeepRegistered(ctx, a.coord.nodes, a.settings.Service, a.registration(), 0, func() {
		a.log.Info("registered", "coordinator", a.coord.nodes.String(), "at", a.baseURL)
	})
}

func (a *Agent) registration() participant.Registration {
	r := a.db.Registration(a.baseURL)
	r.RequireKeys = a.settings.RequireKeys
	r.Limits = a.settings.limits()
	return r
}

// Close ends the agent; Run must have returned. What is prepared stays prepared.
func (a *Agent) Close() {
	if a.db != nil {
		a.db.Close()
	}
	a.coord.close()
}
