package sessions

import "github.com/assent-tx/assent/internal/core/shard"

// NetworkFaults describes the faults of the network between a coordinator and the participants.
type NetworkFaults struct {
	LosePct, DoublePct, LatePct int
	LateUs                      int64
}

// callTimeoutUs is the coordinator's timeout for a call.
const callTimeoutUs = 250_000

// Copies returns how many copies of a sent message arrive: 0, 1 or 2.
func (w *World) Copies(losePct, doublePct int) int {
	switch {
	case w.Chance(losePct):
		return 0
	case w.Chance(doublePct):
		return 2
	}
	return 1
}

// Call delivers a call to its participant and the response back to the caller. The call may be lost,
// duplicated or delayed far beyond its timeout, and the response may be lost.
//
// answer is called at most once, and always through in, which runs a function in the caller's process or
// drops it. served, if not nil, observes every response as the participant produces it.
func (w *World) Call(call *shard.Call, faults NetworkFaults, in func(do func()), served, answer func(*shard.CallDone)) {
	answered := false
	done := func(d *shard.CallDone) {
		in(func() {
			if !answered {
				answered = true
				answer(d)
			}
		})
	}
	copies := w.Copies(faults.LosePct, faults.DoublePct)
	if copies == 0 && w.IntN(2) == 0 {
		w.At(w.UpTo(3_000), func() {
			d := doneOf(call)
			d.Reason, d.Undelivered = "no connection", true
			done(d)
		})
	}
	for range copies {
		delay := w.UpTo(3_000)
		if w.Chance(faults.LatePct) {
			delay = w.UpTo(faults.LateUs)
		}
		w.At(delay, func() {
			d := w.part(call.Service).serve(call)
			if served != nil {
				served(d)
			}
			if !w.Chance(faults.LosePct) {
				w.At(w.UpTo(3_000), func() { done(d) })
			}
		})
	}
	w.At(callTimeoutUs, func() {
		d := doneOf(call)
		d.Reason = "timeout"
		done(d)
	})
}

// doneOf returns a CallDone for c with an Indefinite response.
func doneOf(c *shard.Call) *shard.CallDone {
	return &shard.CallDone{ID: c.ID, Branch: c.Branch, Phase: c.Phase, Attempt: c.Attempt, Term: c.Term, Response: shard.Indefinite}
}
