package flow

import (
	"slices"
	"testing"
)

// pool is a lane whose service responds when the test says so.
type pool struct {
	Lane[*Call]
	nowUs int64
}

func newPool() *pool {
	p := &pool{Lane: NewLane[*Call](1, &Profile{}), nowUs: 1}
	p.SetSlots(128)
	return p
}

func work() *Call { return &Call{Class: Beginning, Works: true} }

// send tries to start n calls, and returns those that the lane allows.
func (p *pool) send(n int) (sent []*Call) {
	for c := work(); len(sent) < n && p.MayStart(p.nowUs, c); c = work() {
		p.Start(p.nowUs, c)
		sent = append(sent, c)
	}
	return sent
}

func (p *pool) end(c *Call, o Outcome) {
	o.TookUs, o.TimeoutUs = p.nowUs-c.sample.startedUs, 3*second
	p.Finish(p.nowUs, c, o)
}

// serve responds to calls in their order, one every gapUs.
func (p *pool) serve(calls []*Call, gapUs int64) {
	for _, c := range calls {
		p.nowUs += gapUs
		p.end(c, Outcome{Definite: true})
	}
}

func TestWindowIsWhatTheServiceCompletesWithinTheAim(t *testing.T) {
	p := newPool()
	p.serve(p.send(40), 50*ms)
	fewer := p.send(99)
	if len(fewer) != 22 {
		t.Errorf("a service that completes 20 calls a second gets %d at once, want 22", len(fewer))
	}
	if got := p.profile.MaxInFlight(0); got != 0 {
		t.Errorf("before fewer calls have kept the throughput, the advice is %d", got)
	}
	p.serve(fewer, 50*ms)
	if got := p.profile.MaxInFlight(0); got != 29 {
		t.Errorf("the advice is a max_in_flight of %d, want 29", got)
	}
	if got := p.profile.MaxInFlight(p.nowUs + 1); got != 0 {
		t.Errorf("without a recent queue, the advice is %d", got)
	}
}

func TestWindowOutlivesAnIdleLaneOnlyAfterALongQueue(t *testing.T) {
	for _, c := range []struct {
		calls  int
		idleUs int64
		want   int
	}{{40, memoryUs / 2, 22}, {40, memoryUs, 96}, {10, 0, 96}} {
		p := newPool()
		p.serve(p.send(c.calls), 50*ms)
		p.nowUs += c.idleUs
		p.Lane = NewLane[*Call](p.nowUs, p.profile)
		p.SetSlots(128)
		if got := len(p.send(99)); got != c.want {
			t.Errorf("%+v: %d calls start", c, got)
		}
	}
}

func TestServiceThatRespondsToNothingGetsNoWindow(t *testing.T) {
	p := newPool()
	p.serve(p.send(1), 10*ms)
	calls := p.send(50)
	p.nowUs += 3 * second
	for _, c := range calls {
		p.end(c, Outcome{TimedOut: true})
	}
	if got := len(p.send(99)); got != 96 {
		t.Errorf("after an outage, %d calls start", got)
	}
}

func TestOvertakenCallsDoNotUseUpTheWindow(t *testing.T) {
	p := newPool()
	p.serve(p.send(40), 50*ms)
	p.send(21) // these calls hang
	p.nowUs += 100 * ms
	p.serve(p.send(1), 50*ms)
	if got := len(p.send(99)); got < 22 {
		t.Errorf("beside calls that hang, %d start", got)
	}
}

func TestOneSlowResponseStartsNoWindow(t *testing.T) {
	p := newPool()
	calls := p.send(2)
	p.serve(calls[:1], 10*ms)
	p.serve(calls[1:], 2*second)
	if got := len(p.send(99)); got != 96 {
		t.Errorf("%d calls start", got)
	}
}

func TestFewSlowResponsesAreNotRemembered(t *testing.T) {
	p := newPool()
	calls := p.send(5)
	p.serve(calls[:1], 10*ms)
	p.serve(calls[1:], 600*ms)
	if got := p.profile.MaxInFlight(0); got != 0 {
		t.Errorf("the advice is a max_in_flight of %d", got)
	}
}

func TestCallsThatStartTogetherMayQueueInAnyOrder(t *testing.T) {
	p := newPool()
	var calls []*Call
	for range 40 {
		p.nowUs += 100
		calls = append(calls, p.send(1)...)
	}
	slices.Reverse(calls)
	p.serve(calls, 50*ms)
	if got := len(p.send(99)); got != 22 {
		t.Errorf("a service that completes 20 calls a second gets %d at once, want 22", got)
	}
}
