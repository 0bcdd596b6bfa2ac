package rabbitmq

import (
	"fmt"
	"hash/maphash"
	"maps"
	"math"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/assent-tx/assent/internal/protocol/backoff"
)

// Publishing to a bad queue harms the others. If the queue rejects a message, the other queues that the message is routed
// to still store it, so each retry is a duplicate for them. If the queue does not confirm, the call occupies one of the
// service's slots until its timeout. AMQP does not say which queue is at fault, so the agent tracks routes: a route is
// an exchange and a routing key.
//
//  1. After a nack or a missing confirm, the route is failing. It gets one message at a time, the probe, with backoff.
//     Its other calls fail at once. Any confirm ends this.
//  2. The messages take turns as the probe, so that one which is always rejected does not block the route.
//  3. If each order has its own routing key, one bad queue makes thousands of routes fail. The failing routes of an
//     exchange therefore form a group, which shares a rate of repeats and a limit on probes that hang. A repeat is a
//     probe with a message that has failed before. Once a route of the group is confirmed, these limits are lifted until
//     the next failure, so a backlog drains at full speed.
//  4. A group may span several queues, of which only some recover. So each route also gets rare repeats of its own.
//
// A route that has not failed is never delayed. All of this is kept in memory only: losing it causes duplicates.

const (
	minProbeDelay = 50 * time.Millisecond
	maxProbeDelay = time.Second // also the time between the repeats that a group shares

	// A route gets a repeat of its own after ownRepeatFactor times as long as it had been failing, within these bounds.
	ownRepeatFactor   = 3
	minOwnRepeatDelay = 10 * time.Second
	maxOwnRepeatDelay = 5 * time.Minute

	// maxSilentProbes limits a group's probes that wait for a confirm which is unlikely to come. Repeats may use half.
	maxSilentProbes = 8

	maxFailedMessages = 16 // that a route remembers
	// maxFailingRoutes limits the table to about 20 MiB. Further routes are not tracked. Evicting the oldest route would be
	// worse: retries come round in a cycle, so each route would be evicted just before its next call.
	maxFailingRoutes = 1 << 16
	// A route or group without calls is forgotten after idleRouteAge. Its messages were dropped, or went to another agent.
	idleRouteAge  = 15 * time.Minute
	sweepInterval = time.Minute
)

// verdict is what an attempt to publish has revealed about its route.
type verdict uint8

const (
	inconclusive verdict = iota // the message was not sent, or the connection failed
	answered                    // the broker confirmed the message, or refused it before it reached a queue
	rejected                    // a nack
	silent                      // no confirm before the call ended
)

// failingRoutes decides which messages may be published. It is safe for concurrent use.
type failingRoutes struct {
	seed maphash.Seed

	mu        sync.Mutex
	routes    map[uint64]*failingRoute // by routeOf
	groups    map[groupKey]*routeGroup
	nextSweep time.Time
}

type failingRoute struct {
	silent  bool // the last failure was a missing confirm
	probing bool
	delay   time.Duration // the current backoff

	since, lastCall          time.Time
	nextProbe, nextOwnRepeat time.Time

	// failed has the hashed ids of the messages that have failed, the latest last. A message's rank is its index there, or
	// -1. The lowest rank has the next turn.
	failed []uint64
	// bestWaiting is the lowest rank that was turned away since the last probe began. Higher ranks leave the next probe to
	// that message until yieldUntil, which the first of them sets.
	bestWaiting int
	yieldUntil  time.Time
}

// groupKey separates silent routes from the others, because their causes, and so their recoveries, are unrelated.
type groupKey struct {
	resource
	silent bool
}

type routeGroup struct {
	recovering           bool // a route was confirmed, and none has failed since
	probes               int  // in flight
	nextRepeat, lastCall time.Time
}

func newFailingRoutes() *failingRoutes {
	return &failingRoutes{seed: maphash.MakeSeed(), routes: map[uint64]*failingRoute{}, groups: map[groupKey]*routeGroup{}}
}

// routeOf hashes what decides the queues of a message. Without a routing key, the exchange may route by headers.
func (f *failingRoutes) routeOf(m *message) uint64 {
	var h maphash.Hash
	h.SetSeed(f.seed)
	maphash.WriteComparable(&h, [2]string{m.To.Exchange, m.To.RoutingKey})
	if m.To.RoutingKey == "" {
		for _, header := range m.Headers {
			if name := strings.ToLower(header.Name); !strings.HasPrefix(name, "assent-") && name != "traceparent" && name != "tracestate" {
				maphash.WriteComparable(&h, header)
			}
		}
	}
	return h.Sum64()
}

// admit returns an error if the message must not be published now. Otherwise the caller must call done exactly once.
func (f *failingRoutes) admit(m *message) (done func(verdict), err error) {
	key, id, to, now := f.routeOf(m), maphash.String(f.seed, m.ID), resourceOf(m.To), time.Now()
	f.mu.Lock()
	defer f.mu.Unlock()
	r := f.routes[key]
	var g *routeGroup
	if r != nil {
		r.lastCall, g = now, f.group(groupKey{to, r.silent}, now)
		if rank := slices.Index(r.failed, id); !r.mayProbe(g, rank, now) {
			r.bestWaiting = min(r.bestWaiting, rank)
			return nil, r.refusal(m.To)
		}
		r.probing, r.bestWaiting, r.yieldUntil = true, math.MaxInt, time.Time{}
		g.probes++
	}
	return func(v verdict) {
		f.mu.Lock()
		defer f.mu.Unlock()
		if r != nil {
			r.probing = false
			g.probes--
		}
		switch v {
		case answered:
			f.succeed(key, to)
		case rejected, silent:
			f.fail(key, to, id, v == silent, r != nil)
		case inconclusive:
		}
	}, nil
}

// mayProbe reports whether the message with that rank may be the probe. If it uses the group's repeat, it schedules the next.
func (r *failingRoute) mayProbe(g *routeGroup, rank int, now time.Time) bool {
	repeat := rank >= 0
	switch {
	case r.probing:
		return false
	case g.recovering:
		return true
	case now.Before(r.nextProbe):
		return false
	case r.silent && (g.probes >= maxSilentProbes || repeat && g.probes >= maxSilentProbes/2):
		return false
	case !repeat:
		return true
	}
	if rank > r.bestWaiting {
		if r.yieldUntil.IsZero() {
			r.yieldUntil = now.Add(maxProbeDelay)
		}
		if now.Before(r.yieldUntil) {
			return false
		}
	}
	if now.Before(g.nextRepeat) {
		return !now.Before(r.nextOwnRepeat)
	}
	g.nextRepeat = now.Add(maxProbeDelay)
	return true
}

// refusal is the error of a call that fails without publishing.
func (r *failingRoute) refusal(to destination) error {
	problem := "rejects messages: it is full or unavailable"
	if r.silent {
		problem = "does not confirm messages: it is unavailable"
	}
	return fmt.Errorf("a queue for exchange %q and routing key %q %s; this one waits until a probe succeeds",
		to.Exchange, to.RoutingKey, problem)
}

func (f *failingRoutes) group(key groupKey, now time.Time) *routeGroup {
	g := f.groups[key]
	if g == nil {
		g = &routeGroup{}
		f.groups[key] = g
	}
	g.lastCall = now
	return g
}

func (f *failingRoutes) succeed(key uint64, to resource) {
	if r := f.routes[key]; r != nil {
		delete(f.routes, key)
		f.group(groupKey{to, r.silent}, time.Now()).recovering = true
	}
}

func (f *failingRoutes) fail(key uint64, to resource, id uint64, silent, probe bool) {
	now := time.Now()
	f.sweep(now)
	if g := f.groups[groupKey{to, silent}]; g != nil {
		g.recovering = false
	}
	r := f.routes[key]
	if r == nil {
		if len(f.routes) >= maxFailingRoutes {
			return
		}
		r = &failingRoute{since: now, bestWaiting: math.MaxInt}
		f.routes[key] = r
	}
	if probe || r.delay == 0 { // the calls that were in flight at the first failure add no backoff
		r.delay = backoff.Of(minProbeDelay, maxProbeDelay).Next(r.delay)
		r.nextProbe = now.Add(r.delay)
		r.nextOwnRepeat = now.Add(min(max(ownRepeatFactor*now.Sub(r.since), minOwnRepeatDelay), maxOwnRepeatDelay))
	}
	r.silent, r.lastCall = silent, now
	r.failed = append(slices.DeleteFunc(r.failed, func(other uint64) bool { return other == id }), id)
	if len(r.failed) > maxFailedMessages {
		r.failed = slices.Delete(r.failed, 0, 1)
	}
}

// sweep forgets idle routes and groups.
func (f *failingRoutes) sweep(now time.Time) {
	if now.Before(f.nextSweep) {
		return
	}
	f.nextSweep = now.Add(sweepInterval)
	maps.DeleteFunc(f.routes, func(_ uint64, r *failingRoute) bool { return !r.probing && now.Sub(r.lastCall) > idleRouteAge })
	maps.DeleteFunc(f.groups, func(_ groupKey, g *routeGroup) bool { return g.probes == 0 && now.Sub(g.lastCall) > idleRouteAge })
}
