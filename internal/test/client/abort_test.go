package client

import (
	"context"
	"errors"
	"runtime"
	"sync/atomic"
	"testing"
	"time"

	"github.com/assent-tx/assent"
)

func TestStoppedFunctionReportsTheAbortAndItsOwnError(t *testing.T) {
	t.Parallel()
	own := errors.New("the supplier did not respond")
	err := client(t, coordinator(t), nil).Run(t.Context(), func(ctx context.Context, _ *assent.Tx) error {
		derived, cancel := context.WithTimeout(ctx, time.Minute)
		defer cancel()
		<-derived.Done()
		if err := context.Cause(ctx); !errors.Is(err, context.Canceled) {
			t.Errorf("the context ended with %v, want a cancellation", err)
		}
		return own
	}, assent.WithTimeout(50*time.Millisecond))
	if aborted, ok := errors.AsType[*assent.AbortedError](err); !ok || aborted.Reason != assent.ReasonTimeout || !errors.Is(err, own) {
		t.Fatalf("got %v, want the timeout and the function's error", err)
	}
}

// countingContext counts the contexts that are linked to it.
type countingContext struct {
	context.Context //nolint:containedctx // it is a context
	links           atomic.Int32
}

func (*countingContext) Value(any) any { return nil } // so that package context uses AfterFunc

func (c *countingContext) AfterFunc(f func()) func() bool {
	c.links.Add(1)
	stop := context.AfterFunc(c.Context, f)
	return func() bool {
		c.links.Add(-1)
		return stop()
	}
}

func TestFunctionContextOutlivesRunWithoutLeaking(t *testing.T) {
	t.Parallel()
	c := client(t, coordinator(t), nil)
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	caller := &countingContext{Context: ctx}
	var kept context.Context
	keep := func(ctx context.Context, _ *assent.Tx) error {
		kept = ctx
		return nil
	}
	if err := c.Run(caller, keep); err != nil {
		t.Fatal(err)
	}
	done := kept.Done() // a waiter keeps only the channel
	for range 5 {
		if err := c.Run(caller, keep); err != nil {
			t.Fatal(err)
		}
	}
	for deadline := time.Now().Add(time.Minute); caller.links.Load() > 2; runtime.GC() {
		if time.Now().After(deadline) {
			t.Fatalf("%d contexts are still linked to the caller's, want only the two in use", caller.links.Load())
		}
	}
	if err := kept.Err(); err != nil {
		t.Fatalf("after Run, the function's context has the error %v", err)
	}
	runtime.GC()
	cancel()
	select {
	case <-done:
	case <-time.After(30 * time.Second):
		t.Fatal("the caller's cancellation does not reach a waiter")
	}
	if err := kept.Err(); !errors.Is(err, context.Canceled) {
		t.Fatalf("got %v, want the caller's cancellation", err)
	}
}
