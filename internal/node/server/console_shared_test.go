package server

import (
	"context"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/assent-tx/assent/internal/protocol/wire"
	"github.com/assent-tx/assent/internal/test/support/bubble"
)

type countedReads struct {
	Coordinator
	reads atomic.Int64
}

func (c *countedReads) Transaction(ctx context.Context, id string) (wire.Transaction, error) {
	c.reads.Add(1)
	return wire.Transaction{ID: id}, ctx.Err()
}

func TestConsoleViewersShareReads(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		counted := &countedReads{}
		shared := guard{next: counted}.sharing().next
		send := func(ctx context.Context, id string, others bool, want int64) {
			t.Helper()
			var viewers sync.WaitGroup
			for i := range 20 {
				viewers.Go(func() {
					if got, err := shared.Transaction(wire.WithCaller(ctx, wire.Caller{Name: strconv.Itoa(i), Others: others}), id); err != nil || got.ID != id {
						t.Errorf("%s: got %q, %v", id, got.ID, err)
					}
				})
			}
			viewers.Wait()
			if got := counted.reads.Swap(0); got != want {
				t.Errorf("%s was read %d times, want %d", id, got, want)
			}
		}
		left, leave := context.WithCancel(t.Context())
		leave()
		send(left, "a", true, 1)
		send(t.Context(), "a", true, 0)
		send(t.Context(), "a", false, 20)
		for i := range maxSharedReads - 1 {
			send(t.Context(), strconv.Itoa(i), true, 1)
		}
		send(t.Context(), "one too many", true, 20)
		time.Sleep(sharedFor)
		synctest.Wait()
		send(t.Context(), "a", true, 1)
	})
}
