//go:build integration

package overload

import (
	"testing"

	"github.com/assent-tx/assent/internal/protocol/wire"
	"github.com/assent-tx/assent/internal/test/support/bubble"
)

// All orders take stock under one key. Most pay by card, and a few by a wallet service that is down. Interactive transactions
// begin even so. If the key is exclusive, each wallet order holds it until its timeout, which stops the card orders too. If
// the key commutes, they keep their rate.
func TestOutageSparesWorkThatSharesACommutingKey(t *testing.T) {
	cardRate := func(mode wire.LockMode, outage bool) (rate float64) {
		order := func(payment string) client {
			return takesSteps(func(n int) []wire.Operation {
				take := op("stock", "hot")
				take.Locks[0].Mode = mode
				return []wire.Operation{take, op(payment, n)}
			})
		}
		bubble.Test(t, func(t *testing.T) {
			w := newWorld(t, 1)
			w.register("stock", &service{work: 2 * ms, finish: ms})
			w.register("cards", &service{work: 2 * ms})
			w.register("wallets", &service{work: 2 * ms, down: outage})
			w.offer(order("wallets"), phase{30, 6})
			rate = w.offer(order("cards"), phase{30, 35}).rate(5, 30)
		})
		return rate
	}
	healthy := cardRate(wire.Exclusive, false)
	exclusive, commuting := cardRate(wire.Exclusive, true), cardRate(wire.Commute, true)
	t.Logf("card orders a second: %.1f without the outage, %.1f with an exclusive key, %.1f with a commuting key", healthy, exclusive, commuting)
	if exclusive > healthy/2 {
		t.Error("the outage does not stop the orders that share an exclusive key, although the locking guide says so")
	}
	if commuting < 0.95*healthy {
		t.Error("the outage slows the orders that share a commuting key")
	}
}
