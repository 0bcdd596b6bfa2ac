package flow

import "testing"

func TestFirstAttemptOfACommitAlwaysHasASlot(t *testing.T) {
	var l Lane[*Call]
	l.SetSlots(64)
	for _, k := range []Class{Beginning, Continuing, FinishingAgain} {
		for c := (&Call{Class: k}); l.MayStart(c); c = (&Call{Class: k}) {
			l.Start(c)
		}
	}
	for n := range 7 {
		c := &Call{Class: Finishing}
		if !l.MayStart(c) {
			t.Fatalf("commit %d must wait", n+1)
		}
		l.Start(c)
	}
}

func TestFirstCallsYieldToContinuingOnesThatWait(t *testing.T) {
	var l Lane[*Call]
	l.SetSlots(128)
	continuing := func() *Call { return &Call{Class: Continuing, Works: true} }
	l.latencyOf(continuing()).window = 1
	l.Start(continuing())
	l.Add(continuing())
	for range 100 {
		l.Add(&Call{Class: Beginning, Works: true})
	}
	for c, ok := l.Next(); ok; c, ok = l.Next() {
		l.Start(c)
	}
	if got := l.inFlight[Beginning]; got != minWindow {
		t.Errorf("%d first calls have started, want %d", got, minWindow)
	}
}
