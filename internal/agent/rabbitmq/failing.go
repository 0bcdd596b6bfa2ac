package rabbitmq

import (
	"fmt"
	"hash/maphash"
	"maps"
	"math"
	"math/bits"
	"strings"
	"sync"
	"time"

	"github.com/assent-tx/assent/internal/protocol/backoff"
)

// Publishing to a full or unavailable queue harms other queues. If the queue rejects a message, the other queues that
// the message is routed to still store it, so each retry is a duplicate for those queues. If the queue does not
// confirm, the call occupies one of the service's slots until its timeout. AMQP does not say which queue is at fault,
// so the agent tracks routes: see routeOf.
//
//  1. After a nack, the route is failing. Its failed messages are published again one at a time and with backoff, each
//     as a probe of the route. Any other call for a failed message fails at once. Messages that have not failed are
//     still published, because a first copy is not a duplicate.
//  2. After a missing confirm, all of the route's messages are published only as probes.
//  3. Any confirm, even a late one, makes the agent forget the route's failures. So a backlog drains at full speed.
//  4. If each order has its own routing key, one unavailable queue makes thousands of routes hang. So after a missing
//     confirm, only a few calls for that exchange may wait until their timeout: see stalledExchange.
//
// A nack never affects another route, whose queue may be healthy. All of this is kept in memory only: losing it causes
// duplicates.

const (
	minProbeDelay = 50 * time.Millisecond
	maxProbeDelay = time.Second

	// maxLongWaits limits each of the two kinds of calls for a stalled exchange that may wait until their timeout.
	maxLongWaits = 8
	shortWait    = time.Second // a healthy queue confirms within milliseconds
	maxStallAge  = time.Minute

	// These constants limit failingRoutes to about 30 MiB. Further routes and messages are not tracked. Evicting the
	// oldest entries would be worse: the coordinator retries messages in a cycle, so each entry would be evicted just
	// before its next call.
	maxFailingRoutes  = 1 << 16
	maxFailedMessages = 1 << 17
	// A route without calls is forgotten after idleRouteAge. Its messages were dropped, or went to another agent.
	idleRouteAge  = 15 * time.Minute
	sweepInterval = time.Minute
)

// verdict is what the end of a call has revealed about its route.
type verdict uint8

const (
	inconclusive verdict = iota // the call did not fail, or not because of a queue
	rejected                    // a nack
	silent                      // no confirm before the call ended
)

// failingRoutes decides which messages may be published. It is safe for concurrent use.
type failingRoutes struct {
	seed maphash.Seed

	mu        sync.Mutex
	routes    map[uint64]*failingRoute // by routeOf
	messages  int                      // the total number of entries in the failed maps of all routes
	stalled   map[resource]*stalledExchange
	nextSweep time.Time
}

type failingRoute struct {
	silent  bool // the last failure was a missing confirm
	probing bool
	delay   time.Duration // the current backoff

	lastCall, nextProbe time.Time

	// failed maps the hashed id of each failed message to the message's rank. The rank is the value that the counter
	// failures had at the message's latest failure. Other messages have rank 0. The message with the lowest rank
	// becomes the next probe.
	failed   map[uint64]int
	failures int
	// bestWaiting is the lowest rank among the messages that were denied a probe since the last probe
	// began. Until yieldUntil, messages with a higher rank leave the next probe to that message. The first
	// message that yields sets yieldUntil.
	bestWaiting int
	yieldUntil  time.Time
}

// stalledExchange is the state of an exchange after a missing confirm. It counts the calls that may wait
// until their timeout. Beyond maxLongWaits, a repeat of an unconfirmed message fails at once, and any other
// call gets only shortWait.
//
// A broker that is merely slow must not stay stalled. So a call that times out after shortWait never prolongs the
// stall, and a confirm on a silent route ends the stall.
type stalledExchange struct {
	until           time.Time
	repeats, others int
}

// attempt is the permission to publish a message once.
type attempt struct {
	hurried bool // the call must end after shortWait

	f         *failingRoutes
	route, id uint64
	to        resource
	probeOf   *failingRoute // nil unless this is a probe
	longWaits *int          // the counter of a stalledExchange that includes this attempt, or nil
	answered  bool          // guarded by f.mu
}

func newFailingRoutes() *failingRoutes {
	return &failingRoutes{seed: maphash.MakeSeed(), routes: map[uint64]*failingRoute{}, stalled: map[resource]*stalledExchange{}}
}

// routeOf returns a message's route, which is a hash of the properties that decide where the message goes and whether
// it is accepted. Headers other than CC and BCC count only without a routing key, when the exchange may route by
// headers. The size counts because a queue with a limit in bytes may always reject large messages: from 1 KiB up, each
// power of two is a separate route.
func (f *failingRoutes) routeOf(m *message) uint64 {
	var h maphash.Hash
	h.SetSeed(f.seed)
	maphash.WriteComparable(&h, [2]string{m.To.Exchange, m.To.RoutingKey})
	maphash.WriteComparable(&h, bits.Len(uint(len(m.Value))>>10))
	for _, header := range m.Headers {
		name := strings.ToLower(header.Name)
		unique := strings.HasPrefix(name, "assent-") || name == "traceparent" || name == "tracestate"
		if addsRoutingKeys(header) || m.To.RoutingKey == "" && !unique {
			maphash.WriteComparable(&h, header)
		}
	}
	return h.Sum64()
}

// admit returns an error if the message must not be published now. Otherwise the caller must end the attempt.
func (f *failingRoutes) admit(m *message) (*attempt, error) {
	a, now := f.newAttempt(m), time.Now()
	f.mu.Lock()
	defer f.mu.Unlock()
	r, rank := f.routes[a.route], 0
	if r != nil {
		r.lastCall, rank = now, r.failed[a.id]
	}
	if e := f.stalled[a.to]; e != nil && now.Before(e.until) {
		switch repeat := rank > 0 && r.silent; {
		case repeat && e.repeats >= maxLongWaits:
			return nil, r.refusal(m.To)
		case repeat:
			a.longWaits = &e.repeats
		case e.others >= maxLongWaits:
			a.hurried = true
		default:
			a.longWaits = &e.others
		}
	}
	if r != nil && (r.silent || rank > 0) {
		if !r.startProbe(rank, now) {
			r.bestWaiting = min(r.bestWaiting, rank)
			return nil, r.refusal(m.To)
		}
		a.probeOf = r
	}
	if a.longWaits != nil {
		*a.longWaits++
	}
	return a, nil
}

// admitHealthy is like admit, but returns nil if the message's route or exchange has failed.
func (f *failingRoutes) admitHealthy(m *message) *attempt {
	a := f.newAttempt(m)
	f.mu.Lock()
	defer f.mu.Unlock()
	if e := f.stalled[a.to]; f.routes[a.route] != nil || e != nil && time.Now().Before(e.until) {
		return nil
	}
	return a
}

func (f *failingRoutes) newAttempt(m *message) *attempt {
	return &attempt{f: f, route: f.routeOf(m), id: maphash.String(f.seed, m.ID), to: resourceOf(m.To)}
}

// startProbe makes the message with that rank the probe, and reports whether it could.
func (r *failingRoute) startProbe(rank int, now time.Time) bool {
	if r.probing || now.Before(r.nextProbe) {
		return false
	}
	if rank > r.bestWaiting {
		if r.yieldUntil.IsZero() {
			r.yieldUntil = now.Add(maxProbeDelay)
		}
		if now.Before(r.yieldUntil) {
			return false
		}
	}
	r.probing, r.bestWaiting, r.yieldUntil = true, math.MaxInt, time.Time{}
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

// answer records that the broker has confirmed the message, or has refused the message before it reached a queue.
// answer may be called after end.
func (a *attempt) answer() {
	f := a.f
	f.mu.Lock()
	defer f.mu.Unlock()
	a.answered = true
	if r := f.routes[a.route]; r != nil {
		f.forget(a.route)
		if r.silent {
			delete(f.stalled, a.to)
		}
	}
}

// end must be called exactly once, when the call ends.
func (a *attempt) end(v verdict) {
	a.f.mu.Lock()
	defer a.f.mu.Unlock()
	if a.probeOf != nil {
		a.probeOf.probing = false
	}
	if a.longWaits != nil {
		*a.longWaits--
	}
	if v != inconclusive && !a.answered {
		a.f.fail(a, v == silent)
	}
}

func (f *failingRoutes) fail(a *attempt, silent bool) {
	now := time.Now()
	f.sweep(now)
	if silent && !a.hurried {
		if f.stalled[a.to] == nil {
			f.stalled[a.to] = &stalledExchange{}
		}
		f.stalled[a.to].until = now.Add(maxStallAge)
	}
	r := f.routes[a.route]
	if r == nil {
		if len(f.routes) >= maxFailingRoutes {
			return
		}
		r = &failingRoute{failed: map[uint64]int{}, bestWaiting: math.MaxInt}
		f.routes[a.route] = r
	}
	if a.probeOf != nil || r.delay == 0 { // other calls add no backoff, or a stream of them would prevent all probes
		r.delay = backoff.Of(minProbeDelay, maxProbeDelay).Next(r.delay)
		r.nextProbe = now.Add(r.delay)
	}
	r.silent, r.lastCall = silent, now
	if r.failed[a.id] == 0 {
		if f.messages >= maxFailedMessages {
			return
		}
		f.messages++
	}
	r.failures++
	r.failed[a.id] = r.failures
}

func (f *failingRoutes) forget(route uint64) {
	f.messages -= len(f.routes[route].failed)
	delete(f.routes, route)
}

// sweep forgets idle routes, and stalls that have ended.
func (f *failingRoutes) sweep(now time.Time) {
	if now.Before(f.nextSweep) {
		return
	}
	f.nextSweep = now.Add(sweepInterval)
	for route, r := range f.routes {
		if !r.probing && now.Sub(r.lastCall) > idleRouteAge {
			f.forget(route)
		}
	}
	maps.DeleteFunc(f.stalled, func(_ resource, e *stalledExchange) bool { return now.After(e.until) })
}
