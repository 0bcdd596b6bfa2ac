//go:build integration

package redis

import (
	"context"
	"errors"
	"io"
	"sync/atomic"
	"testing"

	"github.com/assent-tx/assent/internal/test/proxytest"
	"github.com/assent-tx/assent/internal/test/redistest"
)

func TestAgentClosesAllConnectionsToASilentServer(t *testing.T) {
	t.Parallel()
	server := redistest.Start(t, redistest.Options{})
	var generation atomic.Int64 // connections of earlier ones are silent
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
	if o, err := f.db.Status(t.Context(), c); err == nil {
		t.Fatalf("status from a silent server: %s", o)
	}
	f.db.watchdog.Stop() // it may still be closing the other connection
	f.commit(c)
}
