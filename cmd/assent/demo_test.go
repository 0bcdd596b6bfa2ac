package main

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"time"

	"github.com/assent-tx/assent/internal/test/support/bubble"
)

// The demo is canceled only if it stops making progress.
func TestDemoIsCanceledOnlyWhenStalled(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		var count atomic.Int64
		ctx, stop := cancelOnStall(t.Context(), demoStallTimeout, count.Load)
		defer stop()
		time.Sleep(demoStallTimeout / 2) // between two progress checks
		for range 60 {
			time.Sleep(demoStallTimeout)
			count.Add(1)
			if ctx.Err() != nil {
				t.Fatalf("ended after %d steps: %v", count.Load(), context.Cause(ctx))
			}
		}
		time.Sleep(3 * demoStallTimeout)
		if !errors.Is(context.Cause(ctx), errStuck) {
			t.Errorf("a stalled demo was not canceled: %v", ctx.Err())
		}
	})
}
