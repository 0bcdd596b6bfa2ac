package backend

import (
	"context"
	"errors"
	"slices"
	"strconv"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/assent-tx/assent/internal/test/support/bubble"
)

// heldLookups records the size of each lookup, and finds every transaction once release is closed.
type heldLookups struct {
	checkGroups
	release chan struct{}
	sizes   chan int
	err     error
	calls   sync.WaitGroup
}

func newHeldLookups(err error) *heldLookups {
	h := &heldLookups{release: make(chan struct{}), sizes: make(chan int, 10), err: err}
	h.lookUp = func(_ context.Context, transactions []string) (Marks, error) {
		h.sizes <- len(transactions)
		<-h.release
		marks := Marks{}
		for _, transaction := range transactions {
			marks[transaction] = true
		}
		return marks, err
	}
	return h
}

// start returns once n more checks are waiting.
func (h *heldLookups) start(t *testing.T, n int) {
	for i := range n {
		h.calls.Go(func() {
			id := strconv.Itoa(i)
			if marks, err := h.find(t.Context(), id); !marks[id] || !errors.Is(err, h.err) {
				t.Errorf("check %s: found = %t, error = %v", id, marks[id], err)
			}
		})
	}
	synctest.Wait()
}

func (h *heldLookups) wantStarted(t *testing.T, want ...int) {
	t.Helper()
	synctest.Wait()
	var got []int
	for len(h.sizes) > 0 {
		got = append(got, <-h.sizes)
	}
	if !slices.Equal(got, want) {
		t.Errorf("lookups of %v checks have started, want %v", got, want)
	}
}

func TestWaitingChecksShareALookupAndItsError(t *testing.T) {
	for _, err := range []error{nil, errors.New("the connection was lost")} {
		bubble.Test(t, func(t *testing.T) {
			h := newHeldLookups(err)
			h.start(t, 1)
			h.wantStarted(t, 1)
			h.start(t, maxGroupChecks+3)
			h.wantStarted(t)
			close(h.release)
			h.calls.Wait()
			h.wantStarted(t, maxGroupChecks, 3)
		})
	}
}

func TestASlowLookupDoesNotHoldBackTheNext(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		h := newHeldLookups(nil)
		h.start(t, 1)
		h.start(t, 5)
		time.Sleep(overlapAfter) // on the bubble's clock
		h.wantStarted(t, 1, 5)
		close(h.release)
		h.calls.Wait()
	})
}
