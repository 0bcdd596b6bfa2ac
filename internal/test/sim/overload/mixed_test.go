//go:build integration

package overload

import (
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/assent-tx/assent/internal/protocol/wire"
	"github.com/assent-tx/assent/internal/test/support/bubble"
)

// taking makes the service respond to an operation after that long, without a worker. A negative time is an error.
func taking(d time.Duration, o wire.Operation) wire.Operation {
	o.Payload = fmt.Append(nil, int64(d))
	return o
}

func TestSlowOrFailingOperationDoesNotGetOthersRejected(t *testing.T) {
	uneven := func(n int) time.Duration { return []time.Duration{20 * ms, 50 * ms, 100 * ms, 800 * ms}[n%4] }
	prepared := func(n int) []wire.Operation { return []wire.Operation{taking(uneven(n), op("stock", n))} }
	book := func(n int) []wire.Operation { return []wire.Operation{taking(uneven(n), action("stock", "book"))} }
	otherPrepared := func(d time.Duration) operations {
		return func(n int) []wire.Operation { return []wire.Operation{taking(d, op("stock", -1-n))} }
	}
	charge := func(d time.Duration) operations {
		return func(int) []wire.Operation { return []wire.Operation{taking(d, action("stock", "charge"))} }
	}
	for _, c := range []struct {
		name           string
		healthy, other client
	}{
		{"slow action", submitsWithin(2*time.Second, book), submitsWithin(30*time.Second, charge(2500*ms))},
		{"slow prepare", submitsWithin(2*time.Second, prepared), submitsWithin(30*time.Second, otherPrepared(2500*ms))},
		{"failing action", submits(book), submits(charge(-1))},
		{"failing prepare", submits(prepared), submits(otherPrepared(-1))},
	} {
		t.Run(c.name, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				w := newWorld(t, 1)
				w.register("stock", &service{})
				w.offer(c.other, phase{40, 5})
				if l := w.offer(c.healthy, phase{40, 4}); len(l.failures(0)) > 0 {
					t.Error(l)
				}
			})
		})
	}
}

func TestClientsThatWaitForResponsesMayQueueForMostOfTheirTimeout(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		w := newWorld(t, 1)
		w.register("bank", &service{})
		w.register("stock", &service{work: 50 * ms, finish: 50 * ms})
		var clients sync.WaitGroup
		for n := range 64 {
			clients.Go(func() {
				for range 5 {
					if got := outcome(submits(hotTransfer)(t.Context(), w, n)); got != committed {
						t.Error(got)
						return
					}
				}
			})
		}
		clients.Wait()
	})
}

func TestOneLongHolderDoesNotCutLaterWaitsShort(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		w := newWorld(t, 1)
		w.register("stock", &service{})
		slow := taking(2500*ms, op("stock", "hot"))
		w.begin(time.Minute, slow)
		w.begin(time.Minute, slow)
		time.Sleep(10 * time.Second)
		w.begin(time.Minute, slow)
		ids := []string{w.begin(3*time.Second, op("stock", "hot")), w.begin(3*time.Second, op("stock", "hot"))}
		time.Sleep(time.Minute)
		for _, id := range ids {
			if got := w.get(id); got.Abort != nil {
				t.Error(got.Abort)
			}
		}
	})
}
