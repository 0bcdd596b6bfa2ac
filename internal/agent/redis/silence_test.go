//go:build integration

package redis

import (
	"context"
	"errors"
	"io"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/assent-tx/assent/internal/test/support/proxytest"
	"github.com/assent-tx/assent/internal/test/support/redistest"
	"github.com/assent-tx/assent/internal/test/support/testkit"
	"github.com/assent-tx/assent/participant"
)

func TestAgentClosesAllConnectionsToASilentServer(t *testing.T) {
	t.Parallel()
	server := redistest.Start(t, redistest.Options{})
	var generation atomic.Int64 // connections of earlier generations are silent
	address := proxytest.Intercept(t, server.Address, func(context.Context, io.Writer) proxytest.Filter {
		opened := generation.Load()
		return func(bool, []byte) proxytest.Verdict {
			if opened < generation.Load() {
				return proxytest.Discard
			}
			return proxytest.Forward
		}
	}).Address
	f := open(t, settingsFor(withDSN("redis://"+address)), server.Client(t, 0))
	c := f.prepare(transfer)
	first, second := f.db.client.Conn(), f.db.client.Conn() // leaves two connections in the pool
	if err := errors.Join(first.Ping(t.Context()).Err(), second.Ping(t.Context()).Err(), first.Close(), second.Close()); err != nil {
		t.Fatal(err)
	}
	generation.Add(1)
	if o, err := f.db.Status(t.Context(), c); !errors.Is(participant.Diagnose(err), participant.ErrUnavailable) {
		t.Fatalf("status from a silent server: %s, %v; want it reported as unavailable", o, err)
	}
	f.db.watchdog.Stop() // it may still be closing the other connection
	f.commit(c)
}

// A frozen server's kernel still accepts connections, so the watchdog closes them during their first command.
func TestFrozenServerIsReportedAsUnavailable(t *testing.T) {
	t.Parallel()
	server := redistest.Start(t, redistest.Options{})
	var frozen atomic.Pointer[database]
	address := proxytest.Intercept(t, server.Address, func(context.Context, io.Writer) proxytest.Filter {
		return func(bool, []byte) proxytest.Verdict {
			d := frozen.Load()
			if d == nil {
				return proxytest.Forward
			}
			d.watchdog.CloseAll() // as after silenceLimit
			return proxytest.Discard
		}
	}).Address
	f := open(t, settingsFor(withDSN("redis://"+address)), server.Client(t, 0))
	c := f.prepare(transfer)
	frozen.Store(f.db)
	for range 3 { // first the pool's connections, and then new ones
		if _, err := f.db.Status(t.Context(), c); !errors.Is(participant.Diagnose(err), participant.ErrUnavailable) {
			t.Errorf("%v, want the server reported as unavailable", err)
		}
	}
}

// A queued call would otherwise wait for silenceLimit twice, and the coordinator would report a slow agent.
func TestQueuedCallsFailWithThePipelinesToASilentServer(t *testing.T) {
	t.Parallel()
	server := redistest.Start(t, redistest.Options{})
	var frozen atomic.Bool
	var silent atomic.Int64 // connections with a discarded request
	address := proxytest.Intercept(t, server.Address, func(context.Context, io.Writer) proxytest.Filter {
		count := sync.OnceFunc(func() { silent.Add(1) })
		return func(bool, []byte) proxytest.Verdict {
			if !frozen.Load() {
				return proxytest.Forward
			}
			count()
			return proxytest.Discard
		}
	}).Address
	f := open(t, settingsFor(withDSN("redis://"+address)), server.Client(t, 0))
	c := f.prepare(transfer)
	f.db.watchdog.Stop() // the test closes the connections, and only once
	frozen.Store(true)
	var calls sync.WaitGroup
	defer calls.Wait()
	for n := range int64(pipelineSenders + 1) {
		calls.Go(func() {
			if _, err := f.db.Status(t.Context(), c); !errors.Is(participant.Diagnose(err), participant.ErrUnavailable) {
				t.Errorf("call %d: %v, want the server reported as unavailable", n, err)
			}
		})
		testkit.Await(t, "the call is sent or queued", func() bool {
			return silent.Load() > n || n == pipelineSenders && len(f.db.pipeline.waiting) == 1
		})
	}
	f.db.watchdog.CloseAll()
}
