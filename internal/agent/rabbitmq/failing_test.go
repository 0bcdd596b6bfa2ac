//go:build integration

package rabbitmq

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/assent-tx/assent/internal/agent/publish"
	"github.com/assent-tx/assent/internal/test/support/bubble"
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

// confirmed is an extra verdict, which tells try that the broker has confirmed the message.
const confirmed = silent + 1

// try reports whether the message is published, and if so, ends its attempt with the verdict.
func try(f *failingRoutes, m *message, v verdict) bool {
	a, err := f.admit(m)
	if err != nil {
		return false
	}
	if v == confirmed {
		a.answer()
		v = inconclusive
	}
	a.end(v)
	return true
}

// tryAll returns how many of the messages are published.
func tryAll(f *failingRoutes, events []*message, v verdict) (published int) {
	for _, m := range events {
		if try(f, m, v) {
			published++
		}
	}
	return published
}

func TestFailingRouteGetsOneProbeAtATime(t *testing.T) {
	for failure, text := range map[verdict]string{rejected: "rejects messages", silent: "does not confirm"} {
		bubble.Test(t, func(t *testing.T) {
			f := newFailingRoutes()
			inFlight, _ := f.admit(event("paid", 0))
			var calls []*attempt
			for id := range 8 {
				a, _ := f.admit(event("paid", 2+id))
				calls = append(calls, a)
			}
			for _, a := range calls {
				a.end(failure)
			}
			for i, delay := range []int{50, 100, 200, 400, 800, 1000, 1000} {
				time.Sleep(time.Duration(delay)*time.Millisecond - time.Nanosecond)
				if _, err := f.admit(event("paid", 2+i)); err == nil || !strings.Contains(err.Error(), text) {
					t.Fatalf("during backoff %d: got %v, want an error with %q", i, err, text)
				}
				time.Sleep(time.Nanosecond)
				probe, err := f.admit(event("paid", 2+i))
				if err != nil {
					t.Fatalf("after backoff %d: %v", i, err)
				}
				time.Sleep(time.Minute)
				if try(f, event("paid", 9), failure) || !try(f, event("shipped", i), confirmed) {
					t.Fatal("a probe must hold back its own route, and no other")
				}
				probe.end(failure)
			}
			inFlight.answer()
			if !try(f, event("paid", 2), inconclusive) || len(f.routes) != 0 {
				t.Error("the route is still failing after a confirm")
			}
		})
	}
}

func TestInconclusiveProbeFreesItsRoute(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := newFailingRoutes()
		try(f, event("paid", 0), silent)
		time.Sleep(minProbeDelay)
		for i := range 2 * maxLongWaits {
			if !try(f, event("paid", 0), inconclusive) {
				t.Fatalf("probe %d was not published", i)
			}
		}
	})
}

// The calls arrive in lockstep, so without rotation the first message would always be the probe.
func TestProbeRotatesAmongTheMessages(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := newFailingRoutes()
		var probes []int
		for range 7 {
			for id := range 3 {
				if try(f, event("paid", id), rejected) {
					probes = append(probes, id)
				}
			}
			time.Sleep(8 * time.Second)
		}
		if want := []int{0, 1, 2, 0, 1, 2, 0, 1, 2}; !slices.Equal(probes, want) {
			t.Errorf("probes = %v, want %v", probes, want)
		}
		try(f, event("paid", 0), rejected)
		try(f, event("paid", 1), rejected)
		time.Sleep(maxProbeDelay)
		// Message 1 has the next turn, but an operator has dropped it.
		try(f, event("paid", 0), rejected)
		time.Sleep(maxProbeDelay)
		if !try(f, event("paid", 0), rejected) {
			t.Error("the route waits for a message that is gone")
		}
	})
}

func TestOnlyAMissingConfirmHoldsBackNewMessages(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		for failure, want := range map[verdict]bool{rejected: true, silent: false} {
			f := newFailingRoutes()
			try(f, event("paid", 0), failure)
			if got := try(f, event("paid", 1), failure); got != want {
				t.Errorf("after verdict %d, a new message is published: %t", failure, got)
			}
		}
	})
}

func TestMessagesThatAreAlwaysRejectedStarveNoOthers(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f, large := newFailingRoutes(), make([]byte, 6000)
		var poison []*message
		for id := range 101 {
			m := event("paid", id)
			m.Value = large
			poison = append(poison, m)
		}
		good, poison, small := poison[0], poison[1:], event("paid", 200)
		tryAll(f, poison, rejected)
		try(f, small, rejected) // the queue is full for a moment
		time.Sleep(maxProbeDelay)
		if n := tryAll(f, poison, rejected); n != 1 {
			t.Errorf("%d repeats, want one", n)
		}
		if !try(f, small, confirmed) {
			t.Error("the repeat of a small message waits for large ones")
		}
		if !try(f, good, confirmed) {
			t.Error("a new message waits for the rejected ones")
		}
		if n := tryAll(f, poison, rejected); n != len(poison) {
			t.Errorf("%d messages were published after a confirm, want all", n)
		}
	})
}

// One queue stays full, and its calls always come first. The other is full for a while.
func TestFullQueueDelaysNoOtherRoute(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f, full, other := newFailingRoutes(), eventPerKey("audit", 100), eventPerKey("billing", 100)
		for round, v := range append(slices.Repeat([]verdict{rejected}, 70), confirmed) {
			tryAll(f, full, rejected)
			if n := tryAll(f, other, v); n != len(other) {
				t.Fatalf("round %d: %d messages were published, want all", round, n)
			}
			time.Sleep(maxProbeDelay)
		}
	})
}

// start begins attempts without ending them.
func start(f *failingRoutes, events []*message) (long, hurried []*attempt) {
	for _, m := range events {
		switch a, err := f.admit(m); {
		case err != nil:
		case a.hurried:
			hurried = append(hurried, a)
		default:
			long = append(long, a)
		}
	}
	return long, hurried
}

func TestFewCallsForAStalledExchangeWaitLong(t *testing.T) {
	for name, recovery := range map[string]func(repeat, hurried *attempt){
		"a probe is confirmed": func(repeat, _ *attempt) { repeat.answer() },
		"a confirm is late":    func(_, hurried *attempt) { hurried.end(silent); hurried.answer() },
		"only short waits end": func(_, hurried *attempt) { time.Sleep(maxStallAge - maxProbeDelay); hurried.end(silent) },
	} {
		bubble.Test(t, func(t *testing.T) {
			f, events := newFailingRoutes(), eventPerKey("order", 100)
			tryAll(f, events, silent)
			try(f, event("full", 0), rejected)
			time.Sleep(maxProbeDelay)
			repeats, hurriedRepeats := start(f, events)
			long, hurried := start(f, eventPerKey("new", 100))
			if len(repeats) != maxLongWaits || len(hurriedRepeats) != 0 || len(long) != maxLongWaits || len(hurried) != 100-maxLongWaits {
				t.Fatalf("repeats: %d long, %d short; others: %d long, %d short", len(repeats), len(hurriedRepeats), len(long), len(hurried))
			}
			if !try(f, event("full", 0), confirmed) || try(f, events[99], silent) {
				t.Fatal("a full queue and a silent one affect each other's probes")
			}
			if _, hurried := start(f, []*message{{To: destination{Exchange: "other"}}}); len(hurried) != 0 {
				t.Error("a call for another exchange is hurried")
			}
			recovery(repeats[0], hurried[0])
			rest := slices.Concat(events[maxLongWaits:], eventPerKey("later", 100))
			if long, _ := start(f, rest); len(long) != len(rest) {
				t.Errorf("%s: %d of %d calls may wait long", name, len(long), len(rest))
			}
		})
	}
}

func TestConfirmJustBeforeTheEndOfACallCounts(t *testing.T) {
	f := newFailingRoutes()
	a, _ := f.admit(event("paid", 0))
	a.answer()
	a.end(silent)
	if len(f.routes) != 0 || len(f.stalled) != 0 {
		t.Error("the route is failing although its message was confirmed")
	}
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
	if f.routeOf(event("a", 1)) == f.routeOf(event("a", 2, publish.Header{Name: "CC", Value: `["b"]`, Kind: publish.JSONHeader})) {
		t.Error("a message with further routing keys shares the route of one without")
	}
}

func TestTableOfFailingRoutesIsBounded(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f, events := newFailingRoutes(), eventPerKey("order", maxFailingRoutes+10)
		tryAll(f, events, rejected)
		if n := tryAll(f, events, rejected); n != 10 || len(f.routes) != maxFailingRoutes {
			t.Errorf("%d routes are tracked, and %d are not", len(f.routes), n)
		}
		try(f, event("unavailable", 0), silent)
		time.Sleep(idleRouteAge + 1)
		for id := range maxFailedMessages + 10 {
			try(f, event("paid", id), rejected)
		}
		if n := len(f.routes[f.routeOf(event("paid", 0))].failed); len(f.routes) != 1 || len(f.stalled) != 0 || n != maxFailedMessages {
			t.Errorf("the table has %d routes and %d exchanges, and the new route has %d messages", len(f.routes), len(f.stalled), n)
		}
		if try(f, event("paid", -1), confirmed); f.messages != 0 {
			t.Errorf("%d messages are counted after a confirm", f.messages)
		}
	})
}
