package agent

import (
	"context"
	"encoding/json"
	"errors"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/assent-tx/assent/internal/protocol/cleanup"
	"github.com/assent-tx/assent/internal/protocol/problem"
	"github.com/assent-tx/assent/participant"
)

// meteredActions is the resource of a backend that has actions. It counts and times their calls.
type meteredActions struct {
	participant.Resource // the backend's prepared branches, or a stand-in
	cleanup.Source
	actions participant.ActionResource
	calls   *prometheus.CounterVec
	seconds *prometheus.HistogramVec
}

// newMeteredActions wraps actions. branches is nil if the backend has no prepared branches.
func newMeteredActions(branches participant.Resource, actions participant.ActionResource) *meteredActions {
	if branches == nil {
		branches = participant.ActionsOnly(actions)
	}
	m := &meteredActions{
		Resource: branches, actions: actions,
		Source: cleanup.NewSource(func() cleanup.Failure { return cleanup.Of(actions) }),
		calls: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "assent_agent_actions_total", Help: "Calls of actions, by phase (do, undo, validate) and result (ok, refused, error).",
		}, []string{"action", "phase", "result"}),
		seconds: prometheus.NewHistogramVec(prometheus.HistogramOpts{
			Name: "assent_agent_action_seconds", Help: "Duration of calls of actions.", Buckets: prometheus.ExponentialBuckets(0.001, 4, 8),
		}, []string{"action", "phase"}),
	}
	// Start the counters at 0, so that the first call of each kind shows up as an increase.
	for name, info := range actions.Actions() { // in any order: the series are independent
		for _, phase := range []participant.Phase{participant.PhaseDo, participant.PhaseUndo, participant.PhaseValidate} {
			for _, result := range []string{"ok", "refused", "error"} {
				if info.Supports(phase) {
					m.calls.WithLabelValues(name, string(phase), result)
				}
			}
		}
	}
	return m
}

func (m *meteredActions) observe(c *participant.Call, start time.Time, err error) error {
	result := "ok"
	var refusal interface{ Refused() (retryable bool) }
	if errors.As(err, &refusal) {
		result = "refused"
	} else if err != nil {
		result = "error"
	}
	m.calls.WithLabelValues(c.Action, string(c.Phase), result).Inc()
	m.seconds.WithLabelValues(c.Action, string(c.Phase)).Observe(time.Since(start).Seconds())
	return err
}

func (m *meteredActions) Actions() map[string]participant.ActionInfo { return m.actions.Actions() }

func (m *meteredActions) Do(ctx context.Context, c *participant.Call) (json.RawMessage, error) {
	start := time.Now()
	result, err := m.actions.Do(ctx, c)
	return result, m.observe(c, start, err)
}

func (m *meteredActions) Undo(ctx context.Context, c *participant.Call) error {
	start := time.Now()
	return m.observe(c, start, m.actions.Undo(ctx, c))
}

func (m *meteredActions) Validate(ctx context.Context, c *participant.Call) error {
	start := time.Now()
	return m.observe(c, start, m.actions.Validate(ctx, c))
}

// InDoubt also pings the broker, if there is one. The coordinator uses this listing to probe an agent that
// has no status call.
func (m *meteredActions) InDoubt(ctx context.Context, transaction string, branch uint32, limit int) ([]participant.InDoubt, error) {
	if broker, ok := m.actions.(interface {
		Ping(ctx context.Context) error
	}); ok {
		if err := broker.Ping(ctx); err != nil {
			return nil, err
		}
	}
	return m.Resource.InDoubt(ctx, transaction, branch, limit)
}

// Embedding hides the optional methods of a Resource, so the next three methods forward them.

func (m *meteredActions) Problems() problem.Listed { return problem.Of(m.actions) }

func (m *meteredActions) Execute(ctx context.Context, c *participant.Call) (participant.Execution, error) {
	if r, ok := m.Resource.(interface {
		Execute(ctx context.Context, c *participant.Call) (participant.Execution, error)
	}); ok {
		return r.Execute(ctx, c)
	}
	return participant.Execution{Reason: participant.ReasonExecuteUnsupported}, nil
}

func (m *meteredActions) Identity() string {
	if r, ok := m.Resource.(interface{ Identity() string }); ok {
		return r.Identity()
	}
	return ""
}
