//go:build integration

package redis

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/assent-tx/assent/internal/test/support/proxytest"
	"github.com/assent-tx/assent/internal/test/support/redistest"
	"github.com/assent-tx/assent/internal/test/support/testkit"
	"github.com/assent-tx/assent/participant"
)

func TestWaitingCallsShareAPipeline(t *testing.T) {
	t.Parallel()
	server := redistest.Start(t, redistest.Options{})
	var counting atomic.Bool
	var writes atomic.Int64
	released, release := context.WithCancel(t.Context())
	proxy := proxytest.Intercept(t, server.Address, func(context.Context, io.Writer) proxytest.Filter {
		return func(toServer bool, chunk []byte) proxytest.Verdict {
			if toServer && counting.Load() && bytes.Contains(chunk, []byte(prepareScript.Hash())) {
				writes.Add(1)
				<-released.Done()
			}
			return proxytest.Forward
		}
	})
	var calls sync.WaitGroup
	defer calls.Wait()
	defer release()
	f := open(t, settingsFor(withDSN("redis://"+proxy.Address)), server.Client(t, 0))
	f.rollback(f.prepare(transfer)) // the server caches the scripts
	prepared := f.prepare(transfer)
	expect := func(c *participant.Call, phase participant.Phase, want string, wantErr error) {
		calls.Go(func() {
			if got, err := f.deliver(t.Context(), c, phase); got != want || !errors.Is(err, wantErr) {
				t.Errorf("%s of %s = %q, %v; want %q, %v", phase, c.Operations, got, err, want, wantErr)
			}
		})
	}
	add := func(key int) *participant.Call {
		return newBranch(commands(fmt.Sprintf(`{"op":"add","key":"k%d","by":1}`, key)))
	}

	counting.Store(true)
	for i := range pipelineSenders {
		expect(add(i), participant.PhasePrepare, "yes", nil)
		testkit.Await(t, "a sender is busy", func() bool { return writes.Load() == int64(i+1) })
	}
	const accepted = 10
	for i := range accepted {
		expect(add(pipelineSenders+i), participant.PhasePrepare, "yes", nil)
	}
	stale := *prepared
	stale.OnePhase = true
	expect(&stale, participant.PhasePrepare, "", participant.ErrStale)
	expect(newBranch(commands(`{"op":"unknown"}`)), participant.PhasePrepare, "no", nil)
	expect(prepared, participant.PhaseCommit, "committed", nil)
	abandoned, failure := add(-1), make(chan error, 1)
	ctx, abandon := context.WithCancel(t.Context())
	calls.Go(func() {
		_, err := f.db.Prepare(ctx, abandoned)
		failure <- err
	})
	testkit.Await(t, "the calls are waiting", func() bool { return len(f.db.pipeline.waiting) == accepted+4 })
	abandon()
	if err := <-failure; !errors.Is(err, context.Canceled) {
		t.Errorf("the abandoned call returned %v, want %v", err, context.Canceled)
	}
	release()
	calls.Wait()

	if got := writes.Load() - pipelineSenders; got > pipelineSenders {
		t.Errorf("the waiting calls took %d writes, want at most %d", got, pipelineSenders)
	}
	if got, err := f.db.Status(t.Context(), abandoned); got != participant.OutcomeUnknown {
		t.Errorf("the abandoned branch is %q, %v; want unknown", got, err)
	}
}
