package agent

import (
	"context"
	"errors"
	"strings"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/assent-tx/assent/internal/protocol/backoff"
	"github.com/assent-tx/assent/internal/sdk/agentlink"
)

const (
	maxRestartBackoff = 15 * time.Second
	// stableAfter is how long an agent must run for its next failure to count as a new outage.
	stableAfter   = time.Minute
	maxErrorBytes = 1024
)

// Supervisor runs an agent inside a node, where no service manager would restart the agent or notice that
// the agent has stopped.
type Supervisor struct {
	settings *Settings

	mu        sync.Mutex
	server    *Server   // nil between attempts
	since     time.Time // when the current or latest outage began; zero before Run
	lastError string    // of that outage
	proven    *Server   // the latest server for which Started was true
}

// NewSupervisor returns a Supervisor, which does nothing until Run is called.
func NewSupervisor(s *Settings) *Supervisor { return &Supervisor{settings: s} }

// Outage describes an agent that is not serving.
type Outage struct {
	Service string
	Since   time.Time
	Error   string // of the latest failed attempt; empty if none has failed
}

// Outage returns the current outage. down is false if the agent is running and has registered.
func (v *Supervisor) Outage() (outage Outage, down bool) {
	v.mu.Lock()
	defer v.mu.Unlock()
	outage = Outage{Service: v.settings.Service, Since: v.since, Error: v.lastError}
	if v.since.IsZero() { // a node responds shortly before it starts its agents
		outage.Since = time.Now()
	}
	return outage, v.server == nil || !v.server.getsCalls()
}

// Started reports whether the agent has registered, and the database has accepted all of the agent's operations. Once
// true, the result stays true until the agent stops, because a later outage or migration of the database affects every
// instance alike.
func (v *Supervisor) Started() bool {
	v.mu.Lock()
	defer v.mu.Unlock()
	if v.server == nil || !v.server.getsCalls() {
		return false
	}
	if file, has := v.server.backend.(interface{ OperationsAccepted() bool }); !has || file.OperationsAccepted() {
		v.proven = v.server
	}
	return v.proven == v.server
}

// LocalCommitsOff reports whether the agent is running, but cannot check local commits although its database has
// decided local commits before.
func (v *Supervisor) LocalCommitsOff() bool {
	v.mu.Lock()
	defer v.mu.Unlock()
	if v.server == nil {
		return false
	}
	marks, has := v.server.backend.(interface{ LocalCommitsOff() error })
	return has && marks.LocalCommitsOff() != nil
}

// Run runs the agent until ctx is done, and restarts the agent whenever it fails. Run calls attach after each start.
// When the agent has stopped, Run calls the detach function that attach returned.
func (v *Supervisor) Run(ctx context.Context, p Process, attach func(*Server) (detach func())) {
	p.onUnreachable = func(err error) { v.recordError(err.Error()) }
	v.beginOutage()
	for delay := time.Duration(0); ; {
		served, err := v.runOnce(ctx, p, attach)
		if ctx.Err() != nil {
			if err != nil && !errors.Is(err, context.Canceled) {
				p.Logger.Error("agent stopped", "service", v.settings.Service, "error", err)
			}
			return
		}
		if served >= stableAfter {
			v.beginOutage()
			delay = 0
		}
		if err != nil {
			if text := strings.Replace(err.Error(), agentlink.NotRetrying, "", 1); v.recordError(text) {
				p.Logger.Error("agent failed; retrying", "service", v.settings.Service, "error", text)
			}
		}
		delay = backoff.Of(openRetryDelay, maxRestartBackoff).Next(delay)
		select {
		case <-time.After(delay):
		case <-ctx.Done():
			return
		}
	}
}

// runOnce starts the agent and runs it until it stops. served is how long it ran, or 0 if it never registered.
func (v *Supervisor) runOnce(ctx context.Context, p Process, attach func(*Server) (detach func())) (served time.Duration, err error) {
	metrics := &undoableRegisterer{Registerer: p.Registry}
	defer metrics.unregisterAll() // the next attempt registers the same names
	p.registerer = metrics
	a, err := Start(ctx, v.settings, &p)
	if err != nil {
		return 0, err
	}
	defer attach(a)()
	v.setServer(a)
	defer v.setServer(nil)
	began := time.Now()
	if err = a.Run(ctx); !a.getsCalls() {
		return 0, err
	}
	return time.Since(began), err
}

func (v *Supervisor) setServer(a *Server) {
	v.mu.Lock()
	defer v.mu.Unlock()
	v.server = a
}

func (v *Supervisor) beginOutage() {
	v.mu.Lock()
	defer v.mu.Unlock()
	v.since, v.lastError = time.Now(), ""
}

// recordError stores text as the outage's latest error, and reports whether text differs from the previous error.
func (v *Supervisor) recordError(text string) (changed bool) {
	text = strings.ToValidUTF8(text[:min(len(text), maxErrorBytes)], "")
	v.mu.Lock()
	defer v.mu.Unlock()
	changed, v.lastError = text != v.lastError, text
	return changed
}

// undoableRegisterer remembers the collectors that were registered through it.
type undoableRegisterer struct {
	prometheus.Registerer

	mu         sync.Mutex
	collectors []prometheus.Collector
}

// Register implements prometheus.Registerer.
func (r *undoableRegisterer) Register(c prometheus.Collector) error {
	if err := r.Registerer.Register(c); err != nil {
		return err
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.collectors = append(r.collectors, c)
	return nil
}

// MustRegister implements prometheus.Registerer.
func (r *undoableRegisterer) MustRegister(collectors ...prometheus.Collector) {
	for _, c := range collectors {
		if err := r.Register(c); err != nil {
			panic(err)
		}
	}
}

func (r *undoableRegisterer) unregisterAll() {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, c := range r.collectors {
		r.Unregister(c)
	}
}
