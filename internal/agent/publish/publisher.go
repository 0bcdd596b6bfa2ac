package publish

import (
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"golang.org/x/time/rate"

	"github.com/assent-tx/assent/internal/agent"
	"github.com/assent-tx/assent/internal/protocol/problem"
	"github.com/assent-tx/assent/internal/protocol/wire"
	"github.com/assent-tx/assent/participant"
)

// Action is the name of the action.
const Action = "publish"

// Broker sends messages to one kind of message broker. Its methods are called concurrently.
//
// An error from Refuse gets the status 422. participant.ErrStale, ErrIdentity and ErrCluster keep their meaning. Any
// other error gets 503. If the agent cannot reach the broker, the error must be marked with participant.Unavailable, so
// that calls move to another agent. The text of every error reaches the coordinator, so it must not contain a password.
//
// A Broker that keeps records of what it has published also has the method Identity() string, which
// identifies those records. One that honors participant.Call.After also has the method TakesRuns().
//
// A Broker may have the method Pipeline(context.Context, []*Operation[D]), which gets the operations of a list before Publish
// does. It stores as many as it can in order, and remembers those, so that Publish does not store them again.
type Broker[D Destination] interface {
	agent.RestartChecker

	// ID identifies the broker, or is empty if the agent cannot determine the id. The id is the same for all nodes of a
	// cluster and survives restarts. The other methods fail with ErrReplaced rather than use a broker with another id.
	ID() string
	// Ping returns an error if the agent cannot reach the broker or log in.
	Ping(ctx context.Context) error
	// Validate checks that the messages could be published now. It changes nothing.
	Validate(ctx context.Context, op *Operation[D]) error
	// Publish returns nil once the broker has stored all messages. The same operation may be passed again,
	// also concurrently, and also after Publish has succeeded.
	Publish(ctx context.Context, op *Operation[D]) error
	// Close releases the connections.
	Close()
}

// Publisher is the agent.Backend of a Broker.
type Publisher[D Destination] struct {
	broker   Broker[D]
	identity string
	actions  map[string]participant.ActionInfo
	log      *slog.Logger
	warning  rate.Sometimes

	messages, bytes prometheus.Counter
	refusals        *prometheus.CounterVec
}

// New registers the common metrics and the broker's own. The Publisher owns the broker; if New fails, it
// closes the broker.
func New[D Destination](broker Broker[D], env *agent.Environment, metrics ...prometheus.Collector) (*Publisher[D], error) {
	p := &Publisher[D]{
		broker: broker,
		log:    env.Logger.With("service", env.Service), warning: rate.Sometimes{Interval: 10 * time.Second},
		messages: prometheus.NewCounter(prometheus.CounterOpts{
			Name: "assent_agent_published_messages_total", Help: "Messages in publish calls that succeeded, including repeated calls.",
		}),
		bytes: prometheus.NewCounter(prometheus.CounterOpts{
			Name: "assent_agent_published_bytes_total", Help: "Bytes in the values of those messages.",
		}),
		refusals: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "assent_agent_publish_refusals_total",
			Help: "Refused publish calls. A refusal in the phase validate aborts the transaction; one in the phase do is retried.",
		}, []string{"phase", "cause"}),
	}
	// Even a broker without records needs an identity. The coordinator assumes that a service without an identity
	// shares its data with all other services. This service's undelivered messages would then delay the cleanup of
	// those services.
	p.identity = fmt.Sprintf("%.16x", sha256.Sum256([]byte(Action+"/"+env.Service)))
	if own, ok := broker.(interface{ Identity() string }); ok {
		p.identity = own.Identity()
	}
	_, runs := broker.(interface{ TakesRuns() })
	p.actions = map[string]participant.ActionInfo{Action: {Validate: true, Runs: runs}}
	for _, cause := range []Cause{InvalidPayload, NoDestination, TooLarge, NotAuthorized} {
		p.refusals.WithLabelValues(string(participant.PhaseValidate), string(cause))
		p.refusals.WithLabelValues(string(participant.PhaseDo), string(cause))
	}
	if env.Registerer == nil {
		return p, nil
	}
	for _, c := range append([]prometheus.Collector{p.messages, p.bytes, p.refusals}, metrics...) {
		if err := env.Registerer.Register(c); err != nil {
			broker.Close()
			return nil, err
		}
	}
	return p, nil
}

// Actions implements participant.ActionResource.
func (p *Publisher[D]) Actions() map[string]participant.ActionInfo { return p.actions }

// Identity identifies the data behind the service.
func (p *Publisher[D]) Identity() string { return p.identity }

// Registration implements agent.Backend.
func (p *Publisher[D]) Registration(baseURL string) participant.Registration {
	r := participant.RegistrationFor(participant.ActionsOnly(p), baseURL)
	r.Broker = p.broker.ID()
	action := r.Actions[Action]
	action.OrderBy = wire.OrderByList
	r.Actions[Action] = action
	r.HTTP.InDoubt = baseURL + "/in-doubt" // the listing has no branches, but reports an outage or a failing cleanup
	return r
}

// Ping lets an agent that gets no messages report an outage.
func (p *Publisher[D]) Ping(ctx context.Context) error { return p.broker.Ping(ctx) }

// Problems implements problem.Lister, which a Broker may implement too.
func (p *Publisher[D]) Problems() problem.Listed { return problem.Of(p.broker) }

// CheckRestart implements agent.RestartChecker.
func (p *Publisher[D]) CheckRestart(ctx context.Context) error { return p.broker.CheckRestart(ctx) }

// Validate implements participant.ActionResource.
func (p *Publisher[D]) Validate(ctx context.Context, c *participant.Call) error {
	op, err := Decode[D](c)
	if err == nil {
		err = p.broker.Validate(ctx, op)
	}
	return p.classify(participant.PhaseValidate, err)
}

// Do implements participant.ActionResource. Only a list has a result.
func (p *Publisher[D]) Do(ctx context.Context, c *participant.Call) (json.RawMessage, error) {
	if list := listIn(c); list != nil {
		return p.publishList(ctx, c, list)
	}
	op, err := Decode[D](c)
	if err != nil {
		return nil, p.failed(c, err)
	}
	return nil, p.publish(ctx, op)
}

// failed logs the error of a do, and returns the error for its response.
func (p *Publisher[D]) failed(c *participant.Call, err error) error {
	if c.After == "" { // the many followers of a failing message would hide its error
		p.warning.Do(func() {
			p.log.Warn("publishing failed; the coordinator will retry", "transaction", c.Transaction, "branch", c.Branch, "error", err)
		})
	}
	return p.classify(participant.PhaseDo, err)
}

func (p *Publisher[D]) publish(ctx context.Context, op *Operation[D]) error {
	if err := p.broker.Publish(ctx, op); err != nil {
		return p.failed(op.Call, err)
	}
	p.messages.Add(float64(len(op.Messages)))
	for i := range op.Messages {
		p.bytes.Add(float64(len(op.Messages[i].Value)))
	}
	return nil
}

// Undo implements participant.ActionResource. It is never called, because the action declares no undo.
func (p *Publisher[D]) Undo(context.Context, *participant.Call) error { return errors.ErrUnsupported }

// Close implements agent.Backend.
func (p *Publisher[D]) Close() { p.broker.Close() }

// classify converts a Broker's error to an error that gives the response the right status; see Broker.
func (p *Publisher[D]) classify(phase participant.Phase, err error) error {
	if refusal, ok := errors.AsType[*RefusalError](err); ok {
		p.refusals.WithLabelValues(string(phase), string(refusal.Cause)).Inc()
		return participant.No(refusal.Error())
	}
	if err == nil || errors.Is(err, participant.ErrStale) ||
		errors.Is(err, participant.ErrIdentity) || errors.Is(err, participant.ErrCluster) {
		return err
	}
	if _, disconnected := errors.AsType[*net.OpError](err); disconnected || errors.Is(err, participant.ErrUnavailable) {
		// Mark the error even if it wraps a marked error, so that the response has the whole text.
		return participant.Unavailable(&brokerError{err})
	}
	return &brokerError{err}
}
