//go:build integration

package rabbitmq

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/assent-tx/assent/internal/agent/publish"
)

func event(routingKey string, id int, headers ...publish.Header) *message {
	return &message{To: destination{Exchange: "orders", RoutingKey: routingKey}, ID: fmt.Sprint(routingKey, "/", id), Headers: headers}
}

// eventPerKey returns n messages with a routing key each.
func eventPerKey(prefix string, n int) (events []*message) {
	for i := range n {
		events = append(events, event(fmt.Sprint(prefix, ".", i), 0))
	}
	return events
}

// attempt reports whether the message is published, and if so, ends its attempt with the verdict.
func attempt(f *failingRoutes, m *message, v verdict) bool {
	done, err := f.admit(m)
	if err == nil {
		done(v)
	}
	return err == nil
}

// attemptAll returns how many of the messages are published.
func attemptAll(f *failingRoutes, events []*message, v verdict) (published int) {
	for _, m := range events {
		if attempt(f, m, v) {
			published++
		}
	}
	return published
}

func TestFailingRouteGetsOneProbeAtATime(t *testing.T) {
	for failure, text := range map[verdict]string{rejected: "rejects messages", silent: "does not confirm"} {
		synctest.Test(t, func(t *testing.T) {
			f := newFailingRoutes()
			inFlight, _ := f.admit(event("paid", 0))
			attempt(f, event("paid", 1), failure)
			for i, delay := range []time.Duration{50, 100, 200, 400, 800, 1000, 1000} {
				time.Sleep(delay*time.Millisecond - 1)
				if _, err := f.admit(event("paid", 2+i)); err == nil || !strings.Contains(err.Error(), text) {
					t.Fatalf("during backoff %d: got %v, want an error with %q", i, err, text)
				}
				time.Sleep(1)
				done, err := f.admit(event("paid", 2+i))
				if err != nil {
					t.Fatalf("after backoff %d: %v", i, err)
				}
				time.Sleep(time.Minute)
				if attempt(f, event("paid", 100), failure) || !attempt(f, event("shipped", i), answered) {
					t.Fatal("a probe must hold back its own route, and no other")
				}
				done(failure)
			}
			inFlight(answered)
			if !attempt(f, event("paid", 1), inconclusive) || len(f.routes) != 0 {
				t.Error("the route is still failing after a confirm")
			}
		})
	}
}

func TestInconclusiveProbeFreesItsRoute(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFailingRoutes()
		attempt(f, event("paid", 0), silent)
		time.Sleep(minProbeDelay)
		for i := range 2 * maxSilentProbes {
			if !attempt(f, event("paid", 1), inconclusive) {
				t.Fatalf("probe %d was not published", i)
			}
		}
	})
}

// The calls arrive in lockstep, so the first message would always be the probe.
func TestProbeRotatesAmongTheMessages(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFailingRoutes()
		var probes []int
		for range 7 {
			for id := range 3 {
				if attempt(f, event("paid", id), rejected) {
					probes = append(probes, id)
				}
			}
			time.Sleep(8 * time.Second)
		}
		if want := []int{0, 1, 2, 0, 1, 2, 0}; !slices.Equal(probes, want) {
			t.Errorf("probes = %v, want %v", probes, want)
		}
		// Message 1 has the next turn, but an operator has dropped it.
		attempt(f, event("paid", 0), rejected)
		time.Sleep(maxProbeDelay)
		if !attempt(f, event("paid", 0), rejected) {
			t.Error("the route waits for a message that is gone")
		}
	})
}

func TestRoutesOfAnExchangeShareTheirRepeats(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f, events := newFailingRoutes(), eventPerKey("order", 300)
		if n := attemptAll(f, events, rejected); n != len(events) {
			t.Fatalf("%d first attempts were published, want all", n)
		}
		repeats := 0
		for range 8 { // the whole test takes less than minOwnRepeatDelay
			time.Sleep(time.Second)
			repeats += attemptAll(f, events, rejected)
		}
		if repeats != 8 {
			t.Errorf("%d repeats in 8 s, want one a second", repeats)
		}
		time.Sleep(time.Second)
		if n := attemptAll(f, events, answered); n != len(events) {
			t.Errorf("%d messages were published after the first confirm, want all", n)
		}
	})
}

// One queue stays full, and its calls always get the shared repeat. The other has recovered.
func TestRouteGetsRareRepeatsOfItsOwn(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f, full, other, start := newFailingRoutes(), event("viewed", 0), event("paid", 0), time.Now()
		var seconds []int
		for time.Since(start) < 15*time.Minute {
			attempt(f, full, rejected)
			if attempt(f, other, rejected) {
				seconds = append(seconds, int(time.Since(start).Seconds()))
			}
			time.Sleep(time.Second)
		}
		if want := []int{0, 10, 10 + 3*10, 40 + 3*40, 160 + 300, 460 + 300}; !slices.Equal(seconds, want) {
			t.Errorf("published after %v s, want %v", seconds, want)
		}
	})
}

func TestProbesThatHangAreLimited(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f, events := newFailingRoutes(), eventPerKey("order", 100)
		attemptAll(f, events, silent)
		attempt(f, event("full", 0), rejected)
		time.Sleep(minOwnRepeatDelay)
		var hanging []func(verdict)
		start := func(m *message) {
			if done, err := f.admit(m); err == nil {
				hanging = append(hanging, done)
			}
		}
		for _, m := range events {
			start(m)
		}
		repeats := len(hanging)
		for _, m := range events {
			start(event(m.To.RoutingKey, 1))
		}
		if repeats != maxSilentProbes/2 || len(hanging) != maxSilentProbes {
			t.Fatalf("%d probes hang, of which %d are repeats", len(hanging), repeats)
		}
		if !attempt(f, event("full", 0), answered) || attempt(f, events[99], silent) {
			t.Fatal("a full queue and a silent one affect each other's probes")
		}
		hanging[0](answered)
		if n := attemptAll(f, events[maxSilentProbes:], answered); n != len(events)-maxSilentProbes {
			t.Errorf("%d messages were published after the first confirm, want all that have no probe", n)
		}
	})
}

func TestHeadersSelectTheRouteOnlyWithoutARoutingKey(t *testing.T) {
	typed := func(routingKey, value string, id int) *message {
		own := fmt.Sprint(id)
		return event(routingKey, id, publish.Header{Name: "type", Value: value},
			publish.Header{Name: "traceparent", Value: own}, publish.Header{Name: publish.HeaderMessageID, Value: own})
	}
	f := newFailingRoutes()
	if f.routeOf(typed("", "paid", 1)) != f.routeOf(typed("", "paid", 2)) || f.routeOf(typed("a", "paid", 1)) != f.routeOf(typed("a", "viewed", 2)) {
		t.Error("messages for the same queues have different routes")
	}
	if f.routeOf(typed("", "paid", 1)) == f.routeOf(typed("", "viewed", 1)) {
		t.Error("messages for different queues of a headers exchange share a route")
	}
}

func TestTableOfFailingRoutesIsBounded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f, events := newFailingRoutes(), eventPerKey("order", maxFailingRoutes+10)
		attemptAll(f, events, rejected)
		if n := attemptAll(f, events, rejected); n != 10 || len(f.routes) != maxFailingRoutes {
			t.Errorf("%d routes are tracked, and %d are not", len(f.routes), n)
		}
		time.Sleep(idleRouteAge + 1)
		for id := range 2 * maxFailedMessages {
			attempt(f, &message{To: destination{RoutingKey: "billing"}, ID: fmt.Sprint(id)}, rejected)
			time.Sleep(maxProbeDelay)
		}
		r := f.routes[f.routeOf(&message{To: destination{RoutingKey: "billing"}})]
		if len(f.routes) != 1 || len(f.groups) != 1 || len(r.failed) != maxFailedMessages {
			t.Errorf("the table has %d routes and %d groups, and the new route has %d messages", len(f.routes), len(f.groups), len(r.failed))
		}
	})
}
