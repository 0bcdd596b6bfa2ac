package driver_test

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/assent-tx/assent/internal/core/shard"
	"github.com/assent-tx/assent/internal/node/driver"
	"github.com/assent-tx/assent/internal/protocol/localcommit"
	"github.com/assent-tx/assent/internal/protocol/reason"
	"github.com/assent-tx/assent/internal/protocol/wire"
	"github.com/assent-tx/assent/internal/test/support/testkit"
)

// selects is how often to repeat a request so that a select with two ready cases almost certainly takes each of them.
const selects = 40

func ended(t *testing.T) context.Context {
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	return ctx
}

// The old cluster may have committed the id. A rollback that had no time to look for the mark must not record an abort.
func TestTimeoutDoesNotSkipTheLookupOfAMark(t *testing.T) {
	s := start(t, nil)
	s.registerDecider(t, "shop", shopIdentity, localcommit.Committed)
	id := driver.NewID().String()
	s.restore()
	for range selects {
		_, err := s.driver.Rollback(ended(t), id)
		wantCode(t, err, reason.Overloaded)
	}
	_, err := s.driver.Transaction(t.Context(), id)
	wantCode(t, err, reason.NotFound)
}

// A retry may exceed a limit that was lowered after the first attempt. Rejecting it without looking up its id would
// wrongly imply that a committed transaction, or an accepted step, had no effect.
func TestTimeoutDoesNotSkipTheLookupOfARetriedID(t *testing.T) {
	s := start(t, nil)
	s.register(newFake(t, "f"), nil)
	sub := wire.Submission{ID: driver.NewID().String(), Operations: []wire.Operation{op("f", "k")}, Wait: wire.WaitCompleted}
	s.submit(sub)
	open := s.begin(wire.BeginRequest{})
	step := wire.Step{Number: 1, Operations: []wire.StepOperation{{Operation: op("f", "k")}}}
	if _, err := s.driver.Enlist(t.Context(), open.ID, step); err != nil {
		t.Fatal(err)
	}
	sub.Refusal = reason.New(reason.TooManyOperations, "", "over a limit that was lowered")
	step.Refusal = sub.Refusal
	for range selects {
		_, err := s.driver.Submit(ended(t), sub)
		wantCode(t, err, reason.Overloaded)
		_, err = s.driver.Enlist(ended(t), open.ID, step)
		wantCode(t, err, reason.Overloaded)
	}
}

// If a transaction holds the request's idempotency key, the response must be about that holder rather than any other
// rejection, even if the log is too slow to confirm the holder's state.
func TestTimeoutDoesNotSkipTheHolderOfAKey(t *testing.T) {
	s, log := startSlow(t, 1, 0)
	if _, err := s.driver.Begin(t.Context(), wire.BeginRequest{IdempotencyKey: orderKey, Timeout: time.Hour, IdleTimeout: time.Hour}); err != nil {
		t.Fatal(err)
	}
	log.gate.Lock()
	defer log.gate.Unlock()
	testkit.Await(s.t, "the request times out while it waits for the holder", func() bool {
		_, err := s.driver.Submit(short(t, 100), keyed("", orderKey)) // its services are not registered
		if errors.Is(err, &reason.Error{Code: reason.Overloaded}) {
			return false
		}
		wantCode(t, err, reason.IdempotencyKeyInUse)
		return true
	})
}

func oneWaitingRequest(cfg *shard.Config) { cfg.MaxWaitingRequests = 1 }

// waitForHolder submits a transaction that holds an idempotency key and waits for a lock. It then sends a retry with
// the same key. The retry exceeds a limit, but still waits for the holder. Under oneWaitingRequest, the shard then has
// no room for another waiting request.
func (s *system) waitForHolder(t *testing.T) (holder string, result <-chan error) {
	t.Helper()
	s.register(newFake(t, "a"), nil)
	s.register(newFake(t, "b"), nil)
	s.step(s.begin(wire.BeginRequest{Timeout: time.Hour, IdleTimeout: time.Hour}).ID, 1, wire.StepOperation{Operation: op("a", "k")})
	first, retry := keyed("", orderKey), keyed("", orderKey)
	first.Wait, retry.Refusal = wire.WaitNone, reason.New(reason.TooManyOperations, "", "over a limit that was lowered")
	holder = s.submit(first).ID

	overloaded := &reason.Error{Code: reason.Overloaded}
	done, d := make(chan error, 1), s.driver
	go func() {
		var err error = overloaded
		for errors.Is(err, overloaded) { // the lookup below may be the one request that is allowed to wait
			_, err = d.Submit(context.Background(), retry)
		}
		done <- err
	}()
	testkit.Await(s.t, "the retry waits", func() bool {
		_, err := s.driver.Transaction(s.t.Context(), driver.NewID().String())
		return errors.Is(err, overloaded)
	})
	return holder, done
}

// Rollbacks have a higher limit than lookups, so a busy shard could accept a rollback whose lookup it has rejected.
func TestOverloadDoesNotSkipTheLookupOfAMark(t *testing.T) {
	s := start(t, oneWaitingRequest)
	s.registerDecider(t, "shop", shopIdentity, localcommit.Committed)
	id := driver.NewID().String()
	s.restore()
	holder, result := s.waitForHolder(t)
	_, err := s.driver.Rollback(t.Context(), id)
	wantCode(t, err, reason.Overloaded)

	// A transaction that this cluster has begun needs no lookup, so its rollback still passes.
	if _, err := s.driver.Rollback(t.Context(), holder); err != nil {
		t.Fatal(err)
	}
	wantCode(t, <-result, reason.TooManyOperations)
	_, err = s.driver.Transaction(t.Context(), id)
	wantCode(t, err, reason.NotFound)
}
