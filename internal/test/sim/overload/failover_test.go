//go:build integration

package overload

import (
	"testing"
	"time"

	"github.com/assent-tx/assent/internal/protocol/reason"
	"github.com/assent-tx/assent/internal/protocol/wire"
	"github.com/assent-tx/assent/internal/test/support/bubble"
)

// A retry waits for the holder of its key, although a limit rejects the retry. The holder may still commit under the next
// leader, so the retry must not get that rejection.
func TestChangeOfLeaderDoesNotSkipTheHolderOfAKey(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		w := newWorld(t, 1)
		w.register("cards", &service{work: 2 * time.Second})
		order := wire.Submission{IdempotencyKey: "order/1", Operations: saga("cards")(0), Wait: wire.WaitNone}
		if _, err := w.driver.Submit(t.Context(), order); err != nil {
			t.Fatal(err)
		}
		order.Wait, order.Refusal = wire.WaitDecided, reason.New(reason.TooManyOperations, "", "over a limit that was lowered")
		result := make(chan string)
		go func() { result <- outcome(w.driver.Submit(t.Context(), order)) }()
		time.Sleep(time.Second)
		w.failOver(100 * ms)
		if got := <-result; got != string(reason.IdempotencyKeyInUse) {
			t.Errorf("the retry got %s", got)
		}
	})
}
