//go:build integration

package rabbitmq

import (
	"context"
	"fmt"
	"sync"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/assent-tx/assent/internal/test/support/publishtest"
	"github.com/assent-tx/assent/internal/test/support/testkit"
)

// sharedExchange has a second queue, "audit". Both queues get the routing keys order.*, and only "billing" gets "paid".
type sharedExchange struct {
	*vhost
	admin *amqp.Channel
}

func newSharedExchange(t *testing.T, audit amqp.Table) *sharedExchange {
	t.Helper()
	s := &sharedExchange{vhost: newVhost(t, nil)}
	s.bind(t, "order.*")
	s.admin = server.Channel(t, s.name)
	_, err := s.admin.QueueDeclare("audit", true, false, false, false, audit)
	testkit.NoError(t, err)
	testkit.NoError(t, s.admin.QueueBind("audit", "order.*", "orders", false, nil))
	return s
}

// forBoth returns an operation for both queues.
func forBoth(order int) *publishtest.Operation {
	return publishtest.NewOperation(fmt.Sprintf(`{"exchange":"orders","routing_key":"order.%d","value":0}`, order))
}

// copies returns the number of messages in the healthy queue.
func (s *sharedExchange) copies(t *testing.T) int {
	t.Helper()
	q, err := s.admin.QueueDeclarePassive("billing", true, false, false, false, nil)
	testkit.NoError(t, err)
	return q.Messages
}

// suspend stops the process of the quorum queue "audit". Like a queue that has lost its majority, it then confirms nothing.
func (s *sharedExchange) suspend(t *testing.T) (resume func()) {
	t.Helper()
	server.Eval(t, `ok = sys:suspend('%s_audit', 100000)`, s.name)
	resume = sync.OnceFunc(func() { server.Eval(t, `ok = sys:resume('%s_audit', 100000)`, s.name) })
	t.Cleanup(resume)
	return resume
}

// timeOut attempts the operations concurrently, and ends the calls once the healthy queue has their messages.
func (s *sharedExchange) timeOut(t *testing.T, a *publishtest.Agent, ops ...*publishtest.Operation) {
	t.Helper()
	ctx, cancel := context.WithCancel(t.Context())
	var running sync.WaitGroup
	defer running.Wait()
	defer cancel()
	want := s.copies(t) + len(ops)
	for _, op := range ops {
		running.Go(func() {
			if err := unavailable(a.Attempt(ctx, op), "no response"); err != nil {
				t.Error(err)
			}
		})
	}
	publishtest.Poller.Eventually(t, func() error {
		if got := s.copies(t); got < want {
			return fmt.Errorf("%d of %d calls got no channel", want-got, len(ops))
		}
		return nil
	})
}

func TestUnavailableQueueLeavesChannelsForTheOthers(t *testing.T) {
	t.Parallel()
	s := newSharedExchange(t, quorum)
	a, resume := s.agent(t), s.suspend(t)
	var lists [][]*publishtest.Operation
	for range 2 { // each round takes all channels, and its routing keys are new
		var ops []*publishtest.Operation
		for range defaultMaxChannels {
			op := forBoth(len(lists))
			ops, lists = append(ops, op), append(lists, []*publishtest.Operation{op})
		}
		s.timeOut(t, a, ops...)
	}
	healthy := s.Operation(1)
	testkit.NoError(t, a.Attempt(t.Context(), healthy))

	resume()
	for _, list := range lists {
		a.Deliver(t, list[0])
	}
	if n := s.Audit(t, append(lists, []*publishtest.Operation{healthy})...); n != len(lists) {
		t.Errorf("%d duplicates, want one for each of the %d calls that timed out", n, len(lists))
	}
}

// The calls have ample time, so it is the agent that ends them.
func TestUnavailableQueueWithManyRoutingKeysHoldsFewCalls(t *testing.T) {
	t.Parallel()
	s := newSharedExchange(t, quorum)
	a, resume := s.agent(t), s.suspend(t)
	first := forBoth(0)
	s.timeOut(t, a, first)
	const calls = 3 * maxLongWaits
	lists, ended := [][]*publishtest.Operation{{first}}, make(chan error, calls)
	for i := range calls {
		op := forBoth(1 + i)
		lists = append(lists, []*publishtest.Operation{op})
		go func() { ended <- a.Attempt(t.Context(), op) }()
	}
	for range calls - maxLongWaits {
		testkit.NoError(t, unavailable(<-ended, "no response"))
	}
	resume()
	for range maxLongWaits {
		testkit.NoError(t, <-ended)
	}
	for _, list := range lists {
		a.Deliver(t, list[0])
	}
	s.Audit(t, lists...)
}

func TestAgentReconnectsWhenChannelsDoNotClose(t *testing.T) {
	t.Parallel()
	s := newSharedExchange(t, quorum)
	a := publishtest.Start(t, dsn(server.URL(s.name)+"?channel_max=2"))
	s.suspend(t)
	s.timeOut(t, a, forBoth(1), forBoth(2))
	a.Deliver(t, s.Operation(1))
}

func TestCallsFailAtOnceWhileAProbeWaitsForItsConfirm(t *testing.T) {
	t.Parallel()
	s := newSharedExchange(t, quorum)
	a, resume := s.agent(t), s.suspend(t)
	first, probe, waiting := forBoth(1), forBoth(1), forBoth(1)
	s.timeOut(t, a, first)
	var running sync.WaitGroup
	defer running.Wait()
	defer resume()
	running.Go(func() {
		for a.Attempt(t.Context(), probe) != nil && t.Context().Err() == nil {
			time.Sleep(10 * time.Millisecond) // limits the load
		}
	})
	publishtest.Poller.Eventually(t, func() error {
		if s.copies(t) < 2 {
			return fmt.Errorf("the probe %s was not published", probe.Transaction)
		}
		return nil
	})
	for range 100 {
		testkit.NoError(t, unavailable(a.Attempt(t.Context(), waiting), `exchange "orders"`, "does not confirm"))
	}
	resume()
	running.Wait()
	testkit.NoError(t, a.Attempt(t.Context(), waiting))
	s.holdsOnce(t, first, probe, waiting)
}

func TestFullQueueDoesNotFloodTheOthers(t *testing.T) {
	t.Parallel()
	const events, rounds = 40, 10
	for name, keys := range map[string]int{"one routing key": 1, "a routing key for each order": events} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := newSharedExchange(t, amqp.Table{"x-max-length": int32(0), "x-overflow": "reject-publish"})
			a, start := s.agent(t), time.Now()
			var lists [][]*publishtest.Operation
			for i := range events {
				lists = append(lists, []*publishtest.Operation{forBoth(i % keys)})
			}
			for range rounds {
				for _, list := range lists {
					testkit.NoError(t, unavailable(a.Attempt(t.Context(), list[0]), `exchange "orders"`, "it is full"))
				}
			}
			// Each message is published once. After that, the backoff allows each routing key five probes before it reaches
			// maxProbeDelay.
			if got, limit := s.copies(t), events+keys*(5+int(time.Since(start)/maxProbeDelay)); got > limit {
				t.Errorf("%d attempts put %d copies into the healthy queue, want at most %d", events*rounds, got, limit)
			}
			healthy := s.Operation(1)
			testkit.NoError(t, a.Attempt(t.Context(), healthy))

			// After a routing key's first confirm, its backlog drains without another failed call.
			_, err := s.admin.QueueDelete("audit", false, false, false)
			testkit.NoError(t, err)
			for _, list := range lists[:keys] {
				a.Deliver(t, list[0])
			}
			for _, list := range lists[keys:] {
				testkit.NoError(t, a.Attempt(t.Context(), list[0]))
			}
			s.Audit(t, append(lists, []*publishtest.Operation{healthy})...)
		})
	}
}
