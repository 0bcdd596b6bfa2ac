//go:build integration

package overload

import (
	"fmt"
	"math/rand/v2"
	"time"

	"github.com/assent-tx/assent/internal/node/rm"
	"github.com/assent-tx/assent/internal/protocol/wire"
)

// This file models the ways in which a provider responds with 429.

// order is the payload of a charge. Assent cannot see the customer in it.
type order struct{ customer, number int }

const orderFormat = `{"customer":%d,"number":%d}`

// calls returns the sagas of one customer, which call these actions of the service "cards" in turn.
func calls(customer int, actions ...string) operations {
	return func(n int) (ops []wire.Operation) {
		for _, name := range actions {
			o := action("cards", name)
			o.Payload = fmt.Appendf(nil, orderFormat, customer, n)
			ops = append(ops, o)
		}
		return ops
	}
}

// rateLimit reports whether a call gets a 429. It counts the call, so each world needs a limit of its own.
type rateLimit func(order) bool

func (s *service) throttles(c *rm.Call) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.limit == nil {
		return false
	}
	var o order
	if len(c.Operations) > 0 {
		_, _ = fmt.Sscanf(string(c.Operations[0]), orderFormat, &o.customer, &o.number) // any other payload is customer 0's
	}
	s.limited++
	if !s.limit(o) {
		return false
	}
	s.throttled++
	return true
}

// bucket is a quota that refills steadily, and allows a burst of its size.
func bucket(perSecond, size float64) rateLimit {
	var used float64
	var at time.Time
	return func(order) bool {
		used, at = max(used-time.Since(at).Seconds()*perSecond, 0), time.Now()
		if used+1 > size {
			return true
		}
		used++
		return false
	}
}

// fixedWindow is a quota that starts afresh at the end of each period.
func fixedWindow(quota int, period time.Duration) rateLimit {
	var used int
	var start time.Time
	return func(order) bool {
		if current := time.Now().Truncate(period); !current.Equal(start) {
			used, start = 0, current
		}
		used++
		return used > quota
	}
}

// atRandom rejects a share of the calls, however few there are. An order's attempts have the same luck in every world.
func atRandom(share float64, seed uint64) rateLimit {
	luck := map[order]*rand.Rand{}
	return func(o order) bool {
		if luck[o] == nil {
			luck[o] = rand.New(rand.NewPCG(seed<<8+uint64(o.customer), uint64(o.number)))
		}
		return luck[o].Float64() < share
	}
}

// spells rejects all calls during the last part of each cycle.
func spells(length, cycle time.Duration) rateLimit {
	start := time.Now()
	return func(order) bool { return time.Since(start)%cycle >= cycle-length }
}

// forEachCustomer gives each customer a limit of their own. Customer 0 stands for many small ones, who never reach it.
func forEachCustomer(newLimit func() rateLimit) rateLimit {
	limits := map[int]rateLimit{}
	return func(o order) bool {
		if limits[o.customer] == nil {
			limits[o.customer] = newLimit()
		}
		return o.customer != 0 && limits[o.customer](o)
	}
}
