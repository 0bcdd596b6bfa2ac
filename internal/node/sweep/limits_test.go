package sweep

import (
	"context"
	"log/slog"
	"strconv"
	"sync/atomic"
	"testing"
	"time"

	"github.com/assent-tx/assent/internal/node/rm"
	"github.com/assent-tx/assent/internal/test/support/bubble"
)

// hangingLists is a world whose services never respond to a listing.
type hangingLists struct {
	*world
	calls atomic.Int32
}

func (h *hangingLists) List(ctx context.Context, _ Service, _ string) (*rm.Listing, error) {
	h.calls.Add(1)
	<-ctx.Done()
	return nil, ctx.Err()
}

func TestConcurrentSweepsAreLimited(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		h := &hangingLists{world: &world{services: map[string]Service{}}}
		for i := range 200 {
			name := strconv.Itoa(i)
			h.services[name] = Service{Name: name}
		}
		stop := make(chan struct{})
		defer close(stop)
		go New(h, ours, slog.New(slog.DiscardHandler)).Run(stop)
		time.Sleep(time.Minute)
		if got := h.calls.Load(); got != 64 {
			t.Errorf("%d sweeps are running, want 64", got)
		}
	})
}
