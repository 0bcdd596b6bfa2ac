package flow

import "testing"

func TestFirstAttemptOfACommitAlwaysHasASlot(t *testing.T) {
	l := NewLane[*Call](1, &Profile{})
	l.SetSlots(64)
	for _, k := range []Class{Beginning, Continuing, FinishingRetry} {
		for c := (&Call{Class: k}); l.MayStart(1, c); c = (&Call{Class: k}) {
			l.Start(1, c)
		}
	}
	for n := range 7 {
		c := &Call{Class: Finishing}
		if !l.MayStart(1, c) {
			t.Fatalf("commit %d must wait", n+1)
		}
		l.Start(1, c)
	}
}

func TestFirstCallsYieldToContinuingOnesThatWait(t *testing.T) {
	p := newPool()
	continuing := func() *Call { return &Call{Class: Continuing, Works: true, Continues: true} }
	p.actionOf(continuing()).further = window{limit: 1, patienceUs: second}
	p.Start(1, continuing())
	p.Add(continuing())
	p.Add(work())
	other := &Call{Class: Beginning, Works: true, Action: "other"}
	p.Add(other)
	if c, _ := p.Next(1); c != other {
		t.Errorf("the call of another action does not start first, but %+v", c)
	}
	if c, ok := p.Next(1); ok {
		t.Errorf("%+v starts", c)
	}
}

func TestOrderOfCalls(t *testing.T) {
	call := func(queued, timeout int64) Call {
		return Call{Class: Beginning, Works: true, QueuedUs: queued * second, TimeoutUs: timeout * second, DeadlineUs: (queued + timeout) * second}
	}
	overloaded := func(c Call, overtakes int64) Call {
		c.Overloaded, c.OvertakesUs = true, overtakes*second
		return c
	}
	for _, c := range []struct {
		name  string
		calls []Call
		want  []int
	}{
		{"similar timeouts keep their order", []Call{call(8, 20), call(9, 10)}, []int{0, 1}},
		{"a much shorter timeout goes first", []Call{call(8, 60), call(9, 10)}, []int{1, 0}},
		{"so does one that is half used up", []Call{call(3, 20), call(4, 10)}, []int{1, 0}},
		{"but not under overload", []Call{call(8, 60), overloaded(call(9, 10), 0)}, []int{0, 1}},
		{"calls that are set aside go last, newest first", []Call{call(5, 10), call(6, 10), overloaded(call(8, 10), 7), call(9, 10)}, []int{2, 3, 1, 0}},
		{"other timeouts are not set aside", []Call{call(5, 60), overloaded(call(8, 10), 7)}, []int{0, 1}},
	} {
		p := newPool()
		for i := range c.calls {
			p.Add(&c.calls[i])
		}
		for _, i := range c.want {
			if got, _ := p.Next(10 * second); got != &c.calls[i] {
				t.Errorf("%s: call %d is not next", c.name, i)
			}
		}
	}
}

func TestNewCallOfASlowServiceIsNotTooLate(t *testing.T) {
	for waitedUs, want := range map[int64]bool{0: false, 2 * second: true} {
		p := newPool()
		p.actionOf(work()).first.averageUs = 7 * second
		p.Add(work())
		c := work()
		c.DeadlineUs, c.TimeoutUs, c.Overloaded = timeoutUs, timeoutUs, true
		if got := p.TooLate(waitedUs, c); got != want {
			t.Errorf("after %d µs: too late = %t, want %t", waitedUs, got, want)
		}
	}
}
