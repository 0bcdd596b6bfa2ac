package console

import (
	"cmp"
	"fmt"
	"time"

	"github.com/assent-tx/assent/internal/wire"
)

// timeline has a bar for each phase of a transaction, and one for each branch in its last phase.
type timeline struct {
	Bars []bar
	Cut  bool // the time after the decision is so long that it is not drawn to scale
	Open bool // the transaction is unfinished, so the timeline ends at the current time
}

type bar struct {
	Phase, Service string // exactly one is set
	X, Width       string // in percent
	Look           string
	Length         string
}

// timelineOf builds a timeline from the timestamps in the log. The log has no timestamp for a branch's
// response, so the bar of a branch that has responded shows only an upper bound.
func timelineOf(t *wire.Transaction, now time.Time) timeline {
	if t.Began.IsZero() {
		return timeline{}
	}
	l := timeline{Open: t.Ended.IsZero() || firstBranch(t, branch.Owes) != nil}
	end := t.Ended
	if l.Open {
		end = now
	}
	l.Cut = !t.Decided.IsZero() && end.Sub(t.Decided) > max(10*t.Decided.Sub(t.Began), time.Second)
	share := func(at, from, to time.Time) float64 { // the clocks of two nodes may disagree
		return min(max(float64(at.Sub(from))/float64(max(to.Sub(from), 1)), 0), 1)
	}
	place := func(at time.Time) float64 {
		switch {
		case !l.Cut:
			return 100 * share(at, t.Began, end)
		case at.Before(t.Decided):
			return 60 * share(at, t.Began, t.Decided)
		}
		return 60 + 40*share(at, t.Decided, end)
	}
	add := func(b bar, from, to time.Time) {
		const thinnest = 0.6
		length := formatDuration(to.Sub(from))
		if to.IsZero() {
			to, length = end, formatDuration(end.Sub(from))+" so far"
		}
		x := min(place(from), 100-thinnest)
		b.X, b.Width, b.Length = fmt.Sprintf("%.1f%%", x), fmt.Sprintf("%.1f%%", max(place(to)-x, thinnest)), cmp.Or(b.Length, length)
		l.Bars = append(l.Bars, b)
	}

	first, last := "Wait for keys", "Commit"
	if t.Interactive {
		first = "Client steps"
	}
	if t.Abort != nil {
		last = "Roll back"
	}
	add(bar{Phase: first}, t.Began, cmp.Or(t.Granted, t.Decided))
	if !t.Granted.IsZero() {
		add(bar{Phase: "Prepare and decide"}, t.Granted, t.Decided)
	}
	if !t.Decided.IsZero() {
		add(bar{Phase: last}, t.Decided, t.Ended)
	}
	from := cmp.Or(t.Decided, t.Granted)
	for i := range t.Branches {
		switch b := (branch{&t.Branches[i]}); {
		case from.IsZero(), b.State == "waiting", b.State == "held", b.State == "not_contacted", b.State == "dropped":
		case b.Fails():
			add(bar{Service: b.Service, Look: "open"}, from, time.Time{})
		case b.Owes():
			add(bar{Service: b.Service}, from, time.Time{})
		case b.Settlement != nil:
			add(bar{Service: b.Service}, from, b.Settlement.At)
		case t.Ended.IsZero(), b.Action != "":
			add(bar{Service: b.Service, Length: "responded"}, from, from)
		default:
			add(bar{Service: b.Service, Look: "within", Length: "within " + formatDuration(t.Ended.Sub(from))}, from, t.Ended)
		}
	}
	return l
}
