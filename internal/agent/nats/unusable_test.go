package nats

import (
	"context"
	"errors"
	"log/slog"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/assent-tx/assent/internal/test/support/bubble"
)

func TestReportsOfUnusableStreamsEnd(t *testing.T) {
	sealed := &jetstream.StreamConfig{Name: "orders", Sealed: true}
	for name, c := range map[string]struct {
		found    *jetstream.StreamConfig
		err      error
		persists bool
	}{
		"unchanged":             {found: sealed, persists: true},
		"NATS is down":          {err: errors.New("no connection"), persists: true},
		"repaired":              {found: &jetstream.StreamConfig{Name: "orders"}},
		"deleted":               {err: jetstream.ErrStreamNotFound},
		"the subject has moved": {found: &jetstream.StreamConfig{Name: "other", Sealed: true}},
	} {
		bubble.Test(t, func(t *testing.T) {
			var sweeps atomic.Int32
			lookUp := func(context.Context, string) (*jetstream.StreamConfig, error) { return c.found, c.err }
			u := watchUnusableStreams(lookUp, func(context.Context) { sweeps.Add(1) }, slog.New(slog.DiscardHandler))
			defer u.close()
			expect := func(after time.Duration, listed bool, requested int32) {
				t.Helper()
				time.Sleep(after) // the clock is fake
				synctest.Wait()
				if got := u.causes(); (len(got) == 1) != listed || sweeps.Load() != requested {
					t.Errorf("%s, after %s more: got %v and %d sweeps, want listed: %t and %d sweeps", name, after, got, sweeps.Load(), listed, requested)
				}
			}
			expect(time.Minute, false, 0)
			u.add("orders", "orders.paid", checkSettings(sealed))
			expect(time.Minute, c.persists, 1)
			if c.persists {
				u.add("orders", "orders.paid", checkSettings(sealed))
				expect(reportUnusableFor-time.Second, true, 1)
				expect(time.Minute, false, 2)
			}
		})
	}
}
