package publishtest

import (
	"context"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"log/slog"
	"net/http/httptest"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/assent-tx/assent/internal/agent"
	"github.com/assent-tx/assent/internal/agent/publish"
	"github.com/assent-tx/assent/internal/test/support/proxytest"
	"github.com/assent-tx/assent/internal/test/support/testkit"
	"github.com/assent-tx/assent/participant"
	"github.com/assent-tx/assent/rm/rmtest"
)

var crashes = flag.Int("crashes", 1, "how many times a test of crashes kills its broker")

// Queue is an empty stream or queue on a running broker.
type Queue struct {
	Address  string                            // of the broker
	Settings func(address string) agent.Opener // of an agent that connects to that address
	To       string                            // the JSON fields of a message for the queue
	Missing  string                            // those of a message whose destination does not exist
	Stored   func(t testing.TB) []Stored       // all messages so far, as the broker's own consumer receives them
	Once     bool                              // the broker discards repeats
}

// Stored is a message as a consumer receives it.
type Stored struct{ ID, Value string }

// Operation returns an operation with n messages, whose values are their indexes.
func (q *Queue) Operation(n int) *Operation {
	op := NewOperation()
	for i := range n {
		op.Messages = append(op.Messages, fmt.Sprintf(`{%s,"value":%d}`, q.To, i))
	}
	return op
}

// Audit checks that the queue holds the messages of the given operations and no others. Each list was delivered
// in order, so its first copies must be in order. Audit returns the number of duplicates.
func (q *Queue) Audit(t testing.TB, lists ...[]*Operation) (duplicates int) {
	t.Helper()
	stored := q.Stored(t)
	positions := map[string][]int{}
	for i, m := range stored {
		positions[m.ID] = append(positions[m.ID], i)
	}
	for _, list := range lists {
		previous := -1
		for _, op := range list {
			for i := range op.Messages {
				id := op.ID(i)
				at := positions[id]
				delete(positions, id)
				switch {
				case len(at) == 0:
					t.Errorf("%s is lost", id)
					continue
				case q.Once && len(at) > 1, len(at) > int(op.attempts.Load()):
					t.Errorf("%s is stored %d times after %d attempts", id, len(at), op.attempts.Load())
				case at[0] < previous:
					t.Errorf("%s overtook the message before it", id)
				case stored[at[0]].Value != strconv.Itoa(i):
					t.Errorf("%s has the value %q", id, stored[at[0]].Value)
				}
				previous, duplicates = at[0], duplicates+len(at)-1
			}
		}
	}
	if len(positions) > 0 {
		t.Errorf("messages that were never published: %v", positions)
	}
	return duplicates
}

// Run runs the tests that leave the broker running, in parallel and each on a new queue.
func Run(t *testing.T, newQueue func(*testing.T) *Queue) {
	for name, test := range map[string]func(*testing.T, *Queue){ // in any order: they are independent
		"conformance":                  conformance,
		"connection cut at every step": cutAtEveryStep,
		"acknowledgement lost":         acknowledgementLost,
		"two agents":                   twoAgents,
		"outage":                       outage,
		"refusals among other calls":   refusalsAmongOtherCalls,
		"validation is cached":         validationIsCached,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			test(t, newQueue(t))
		})
	}
}

func conformance(t *testing.T, q *Queue) {
	var a *Agent
	start := func(context.Context) (string, error) {
		if a != nil {
			a.Close()
		}
		a = Start(t, q.Settings(q.Address))
		server := httptest.NewServer(participant.NewHandler("events", participant.ActionsOnly(a.ActionResource),
			participant.Limits{}, slog.New(slog.DiscardHandler)))
		t.Cleanup(server.Close)
		return server.URL, nil
	}
	payload := func(to string) func(string) json.RawMessage {
		return func(marker string) json.RawMessage {
			return NewOperation(fmt.Sprintf(`{%s,"value":%q}`, to, marker)).payload()
		}
	}
	url, _ := start(t.Context())
	rmtest.RunActions(t, rmtest.ActionTarget{
		Service: "events", BaseURL: url, Action: publish.Action, Restart: start, StepTimeout: time.Minute,
		Succeed: payload(q.To), Invalid: payload(q.Missing), Refuse: payload(q.Missing), AtLeastOnce: !q.Once, NoForget: true,
		Effects: func(_ context.Context, marker string) (int, error) {
			return len(slices.DeleteFunc(q.Stored(t), func(m Stored) bool { return m.Value != strconv.Quote(marker) })), nil
		},
	})
}

// atChunk returns a filter that forwards everything but the chunk with the given number, counted in both
// directions. It calls fault instead, and then cuts the connection.
func atChunk(number int64, fault func()) proxytest.Filter {
	var count atomic.Int64
	return func(bool, []byte) proxytest.Verdict {
		if count.Add(1) != number {
			return proxytest.Forward
		}
		fault()
		return proxytest.Cut
	}
}

// validateAndDeliver does what the coordinator does for a transaction that commits.
func validateAndDeliver(t *testing.T, a *Agent, op *Operation) {
	ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
	defer cancel()
	if err := a.Check(ctx, op); IsRefusal(err) {
		t.Errorf("a valid operation was refused: %v", err)
	}
	a.Deliver(t, op)
}

func cutAtEveryStep(t *testing.T, q *Queue) {
	proxy := proxytest.New(t, q.Address)
	var ops []*Operation
	for more := true; more; {
		proxy.SetFilter(nil)
		a, op := Start(t, q.Settings(proxy.Address)), q.Operation(3)
		ops = append(ops, op)
		var cut atomic.Bool
		proxy.SetFilter(atChunk(int64(len(ops)), func() { cut.Store(true) }))
		validateAndDeliver(t, a, op)
		more = cut.Load()
		a.Close()
	}
	if duplicates := q.Audit(t, ops); len(ops) < 7 || !q.Once && duplicates == 0 {
		t.Errorf("%d cuts caused %d duplicates, so they missed steps", len(ops)-1, duplicates)
	}
}

// acknowledgementLost lets a call time out after the broker has stored its first message. Another agent then
// gets the retry.
func acknowledgementLost(t *testing.T, q *Queue) {
	proxy := proxytest.New(t, q.Address)
	a, warmUp, op := Start(t, q.Settings(proxy.Address)), q.Operation(1), q.Operation(3)
	a.Deliver(t, warmUp)
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	proxy.SetFilter(func(toServer bool, _ []byte) proxytest.Verdict {
		if toServer {
			return proxytest.Forward
		}
		cancel()
		return proxytest.Discard
	})
	testkit.NoError(t, Unavailable(a.Attempt(ctx, op)))
	a.Close() // must not wait for the broker
	Start(t, q.Settings(q.Address)).Deliver(t, op)
	q.Audit(t, []*Operation{warmUp, op})
}

func twoAgents(t *testing.T, q *Queue) {
	lists := make([][]*Operation, 8)
	for i := range lists {
		for range 5 {
			lists[i] = append(lists[i], q.Operation(3))
		}
	}
	var running sync.WaitGroup
	for range 2 {
		a := Start(t, q.Settings(q.Address))
		for _, list := range lists {
			running.Go(func() {
				for _, op := range list {
					a.Deliver(t, op)
				}
			})
		}
	}
	running.Wait()
	q.Audit(t, lists...)
}

func outage(t *testing.T, q *Queue) {
	const gauge = "assent_agent_broker_connected"
	proxy := proxytest.New(t, q.Address)
	a := Start(t, q.Settings(proxy.Address))
	op, missing := q.Operation(2), NewOperation(`{`+q.Missing+`,"value":0}`)

	proxy.SetFilter(func(bool, []byte) proxytest.Verdict { return proxytest.Discard })
	ctx, cancel := context.WithTimeout(t.Context(), 300*time.Millisecond)
	defer cancel()
	testkit.NoError(t, Unavailable(a.Check(ctx, missing)))

	proxy.SetDown(true)
	Poller.Eventually(t, func() error { return Unavailable(a.Attempt(t.Context(), op), "not connected") })
	if err := a.Attempt(t.Context(), op); !errors.Is(participant.Diagnose(err), participant.ErrUnavailable) {
		t.Errorf("publishing during the outage: got %v, want an error that moves calls to another agent", err)
	}
	// A broker's library may reject a message before it tells the agent that the connection is lost.
	Poller.Eventually(t, func() error {
		if a.Metric(t, gauge) != 0 {
			return fmt.Errorf("%s is not 0", gauge)
		}
		return nil
	})
	if err := a.ping(t.Context()); !errors.Is(participant.Diagnose(err), participant.ErrUnavailable) {
		t.Errorf("a ping during the outage: got %v, want an outage", err)
	}
	testkit.NoError(t, Unavailable(a.Check(t.Context(), missing)))
	testkit.NoError(t, Refused(a.Check(t.Context(), NewOperation(`{`+q.To+`,"value":0,"headers":{"Assent-Token":"1"}}`)), "reserved"))
	if _, err := Open(t, q.Settings(proxy.Address)); !IsUnreachable(err) {
		t.Errorf("starting during the outage: got %v, want an UnreachableError", err)
	}

	proxy.SetFilter(nil)
	proxy.SetDown(false)
	a.Deliver(t, op)
	Poller.Eventually(t, func() error { return Refused(a.Check(t.Context(), missing), "no_destination") })
	testkit.NoError(t, a.ping(t.Context()))
	if a.Metric(t, gauge) != 1 {
		t.Errorf("%s is not 1", gauge)
	}
	q.Audit(t, []*Operation{op})
}

// refusalsAmongOtherCalls checks that each refusal reaches its own call, and disturbs no other.
func refusalsAmongOtherCalls(t *testing.T, q *Queue) {
	a := Start(t, q.Settings(q.Address))
	lists := make([][]*Operation, 8)
	var running sync.WaitGroup
	for i := range lists {
		running.Go(func() {
			for range 8 {
				op, invalid := q.Operation(1), q.Operation(1)
				invalid.Messages = append(invalid.Messages, `{`+q.Missing+`,"value":1}`)
				lists[i] = append(lists[i], op)
				for _, err := range []error{
					Refused(a.Check(t.Context(), invalid), "no_destination: messages[1]"),
					Refused(a.Attempt(t.Context(), NewOperation(invalid.Messages[1])), "no_destination: messages[0]"),
					a.Check(t.Context(), op), a.Attempt(t.Context(), op),
				} {
					if err != nil {
						t.Error(err)
					}
				}
			}
		})
	}
	running.Wait()
	q.Audit(t, lists...)
}

func validationIsCached(t *testing.T, q *Queue) {
	const validations = 200
	proxy := proxytest.New(t, q.Address)
	a := Start(t, q.Settings(proxy.Address))
	var requests atomic.Int64
	proxy.SetFilter(func(toServer bool, _ []byte) proxytest.Verdict {
		if toServer {
			requests.Add(1)
		}
		return proxytest.Forward
	})
	for range validations {
		testkit.NoError(t, a.Check(t.Context(), q.Operation(2)))
	}
	if n := requests.Load(); n > validations/4 {
		t.Errorf("%d validations made %d requests", validations, n)
	}
	q.Audit(t)
}

// Replaced checks that agents agree on their broker's id, and do not use another broker at its address. erase
// deletes the id from the broker, and interrupts its connections.
func Replaced(t *testing.T, q *Queue, erase func()) {
	a, op := Start(t, q.Settings(q.Address)), q.Operation(1)
	if again := Start(t, q.Settings(q.Address)).Broker; again == "" || again != a.Broker {
		t.Errorf("two agents registered the brokers %q and %q", a.Broker, again)
	}
	erase()
	Poller.Eventually(t, func() error { return Unavailable(a.Check(t.Context(), op), "was replaced") })
	Poller.Eventually(t, func() error { return Unavailable(a.Attempt(t.Context(), op), "was replaced") })
	q.Audit(t)
	successor := Start(t, q.Settings(q.Address))
	if successor.Broker == "" || successor.Broker == a.Broker {
		t.Errorf("the broker %q was replaced by %q, want a new id", a.Broker, successor.Broker)
	}
	successor.Deliver(t, op)
	q.Audit(t, []*Operation{op})
}

// Crash kills the broker under load, while one agent for each step of an operation is stopped at that step.
// A single crash thus hits all steps, which matters for a broker that takes seconds to start.
func Crash(t *testing.T, kill func(), restart func() error, queues ...*Queue) {
	const steps, workers = 12, 4 // a validation and three messages take at least that many chunks
	lists := make([][][]*Operation, len(queues))
	for range *crashes {
		var stopped, running sync.WaitGroup
		var agents []*Agent
		killed, restarted := make(chan struct{}), make(chan struct{})
		var mu sync.Mutex
		record := func(queue int, list ...*Operation) {
			mu.Lock()
			defer mu.Unlock()
			lists[queue] = append(lists[queue], list)
		}
		for i, q := range queues {
			for step := range int64(steps) {
				proxy := proxytest.New(t, q.Address)
				a := Start(t, q.Settings(proxy.Address))
				agents = append(agents, a)
				stopped.Add(1)
				reached := sync.OnceFunc(stopped.Done)
				proxy.SetFilter(atChunk(step+1, func() {
					reached()
					<-killed
				}))
				running.Go(func() {
					defer reached()
					first, second := q.Operation(3), q.Operation(3)
					validateAndDeliver(t, a, first)
					validateAndDeliver(t, a, second)
					record(i, first, second)
				})
			}
			a := Start(t, q.Settings(q.Address))
			agents = append(agents, a)
			for range workers {
				stopped.Add(1)
				running.Go(func() {
					var list []*Operation
					for done := false; !done; {
						select {
						case <-restarted:
							done = true
						default:
						}
						list = append(list, q.Operation(3))
						validateAndDeliver(t, a, list[len(list)-1])
						if len(list) == 1 {
							stopped.Done()
						}
					}
					record(i, list...)
				})
			}
		}
		stopped.Wait()
		kill()
		close(killed)
		err := restart()
		close(restarted)
		running.Wait()
		for _, a := range agents {
			a.Close()
		}
		testkit.NoError(t, err)
	}
	for i, q := range queues {
		t.Logf("%d operations, %d duplicates", len(slices.Concat(lists[i]...)), q.Audit(t, lists[i]...))
	}
}
