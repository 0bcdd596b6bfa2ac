// Package publishtest tests the action "publish" of an agent against a real broker.
package publishtest

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/assent-tx/assent/internal/agent"
	"github.com/assent-tx/assent/internal/agent/publish"
	"github.com/assent-tx/assent/internal/protocol/wire"
	"github.com/assent-tx/assent/internal/test/support/metrictest"
	"github.com/assent-tx/assent/internal/test/support/testkit"
	"github.com/assent-tx/assent/participant"
)

// timeout limits anything that should happen soon. It allows for a broker's restart on a busy machine.
const timeout = 4 * time.Minute

// Agent is an open backend, which tests call as the agent's server would.
type Agent struct {
	participant.ActionResource
	Broker string // as registered
	Close  func() // may be called more than once

	registry *prometheus.Registry
}

// Open validates and opens the settings. The agent is closed when the test ends.
func Open(t testing.TB, settings agent.Opener) (*Agent, error) {
	if err := settings.Validate(); err != nil {
		return nil, err
	}
	registry := prometheus.NewRegistry()
	backend, err := settings.Open(t.Context(), &agent.Environment{
		Service: "events", MaxInFlight: 64, Registerer: registry, Logger: slog.New(slog.NewTextHandler(t.Output(), nil)),
		RequestSweep: func(context.Context) {},
	})
	if err != nil {
		return nil, err
	}
	a := &Agent{ActionResource: backend.(participant.ActionResource), Close: sync.OnceFunc(backend.Close), registry: registry}
	a.Broker = backend.Registration("http://agent").Broker
	t.Cleanup(a.Close)
	return a, nil
}

// Start is like Open, but retries while the broker is unreachable, as an agent does, and otherwise fails the test.
func Start(t testing.TB, settings agent.Opener) (a *Agent) {
	t.Helper()
	Poller.Eventually(t, func() (err error) {
		if a, err = Open(t, settings); err != nil && !IsUnreachable(err) {
			t.Fatalf("open the agent: %v", err)
		}
		return err
	})
	return a
}

// IsUnreachable reports whether an agent that gets err at startup waits for its broker.
func IsUnreachable(err error) bool {
	_, ok := errors.AsType[*agent.UnreachableError](err)
	return ok
}

// FailsToStart checks that the settings end the agent with an error that contains want, and not "secret".
func FailsToStart(t testing.TB, settings agent.Opener, want string) {
	t.Helper()
	_, err := Open(t, settings)
	if err == nil || IsUnreachable(err) || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "secret") {
		t.Errorf("got %v (unreachable: %t), want a fatal error with %q and no password", err, IsUnreachable(err), want)
	}
}

// Metric returns the value of a gauge or counter without labels.
func (a *Agent) Metric(t testing.TB, name string) float64 {
	t.Helper()
	return metrictest.Value(t, a.registry, name)
}

// Operation is a payload with its transaction.
type Operation struct {
	Transaction string
	Messages    []string // each a JSON object

	position uint32 // in its transaction
	attempts atomic.Int64
}

// Token is the fencing token of every call.
const Token = "00000001-0000000000000001-0000000000000001"

var transactions atomic.Int64

// NewOperation returns an operation of a new transaction.
func NewOperation(messages ...string) *Operation {
	return &Operation{Transaction: fmt.Sprintf("0197b0a0-0000-7000-8000-%012x", transactions.Add(1)), Messages: messages}
}

// ID returns the Assent-Message-Id of a message.
func (op *Operation) ID(index int) string {
	return fmt.Sprintf("%s/%d/%d", op.Transaction, 1+op.position, index)
}

func (op *Operation) payload() json.RawMessage {
	return json.RawMessage(`{"messages":[` + strings.Join(op.Messages, ",") + `]}`)
}

func (op *Operation) call(phase participant.Phase) *participant.Call {
	return &participant.Call{
		Phase: phase, Transaction: op.Transaction, Branch: 1 + op.position, Token: Token,
		Action: publish.Action, AfterCommit: true, Operations: []json.RawMessage{op.payload()},
	}
}

// Check makes one call of validate.
func (a *Agent) Check(ctx context.Context, op *Operation) error {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	return a.Validate(ctx, op.call(participant.PhaseValidate))
}

// AttemptList makes the operations a list of the first one's transaction, and makes one call of do. It returns how many are stored.
func (a *Agent) AttemptList(ctx context.Context, ops ...*Operation) (stored int, err error) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	var list []wire.ListedMessage
	for i, op := range ops {
		op.Transaction, op.position = ops[0].Transaction, uint32(i)
		op.attempts.Add(1)
		list = append(list, wire.ListedMessage{Branch: 1 + op.position, Payload: []byte(op.payload())})
	}
	c := ops[0].call(participant.PhaseDo)
	if c.Operations[0], err = json.Marshal(list); err != nil {
		return 0, err
	}
	body, err := a.Do(ctx, c)
	if err != nil {
		return 0, err
	}
	var result wire.ListResult
	err = json.Unmarshal(body, &result)
	return 1 + int(result.AlsoStored), err
}

// Attempt makes one call of do.
func (a *Agent) Attempt(ctx context.Context, op *Operation) error {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	op.attempts.Add(1)
	_, err := a.Do(ctx, op.call(participant.PhaseDo))
	return err
}

// Deliver retries do until it succeeds, as the coordinator would. It may be called from any goroutine.
func (a *Agent) Deliver(t testing.TB, op *Operation) {
	t.Helper()
	var err error
	Poller.Poll(func() bool {
		ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
		defer cancel()
		err = a.Attempt(ctx, op)
		return err == nil || t.Context().Err() != nil
	})
	if err != nil {
		t.Errorf("deliver %s: %v", op.Transaction, err)
	}
}

// Poller waits long enough for a broker to restart.
var Poller = testkit.Poller{Timeout: timeout, Interval: 50 * time.Millisecond}

// IsRefusal reports whether err gets the status 422.
func IsRefusal(err error) bool {
	var refusal interface{ Refused() bool }
	return errors.As(err, &refusal)
}

// Refused returns nil if err is a refusal whose reason contains all the texts.
func Refused(err error, texts ...string) error {
	return expect(err, IsRefusal(err), "a refusal", texts)
}

// Unavailable returns nil if err gets the status 503 and contains all the texts.
func Unavailable(err error, texts ...string) error {
	return expect(err, errors.Is(err, participant.ErrOverloaded), "an outage", texts)
}

func expect(err error, ok bool, kind string, texts []string) error {
	for _, text := range texts {
		ok = ok && strings.Contains(err.Error(), text)
	}
	if !ok {
		return fmt.Errorf("got %s, want %s with %q", fmt.Sprint(err), kind, texts)
	}
	return nil
}

func (a *Agent) ping(ctx context.Context) error {
	return a.ActionResource.(interface{ Ping(context.Context) error }).Ping(ctx)
}
