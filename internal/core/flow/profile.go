package flow

import "cmp"

// Profile is what a lane has learned about its service. It must outlive a lane that is idle, or every flood would meet
// a node that knows nothing. Its zero value is ready for use.
type Profile struct {
	// NoInferredLimits makes the lane ignore windows and throttles, so that only its slots limit calls.
	NoInferredLimits bool

	actions map[string]*action
	// usedUs is when the latest call ended.
	usedUs int64
}

// action is the state of one action's calls, or of the calls to prepared branches.
type action struct {
	// inFlight counts the calls that do work. hung is how many of them have timed out before. Those are kept out of the
	// windows, since they may hang again.
	inFlight, hung int
	// undos counts the first attempts of undos in flight.
	undos int
	// continuing and retrying count the first attempts and the retries that wait in the class Continuing.
	continuing, retrying int
	// undoUs is the lowest latency of an undo.
	undoUs int64
	// The first call of a transaction may take a different time from its further ones.
	first, further window
	throttle       throttle
}

func (p *Profile) action(name string) *action {
	a := p.actions[name]
	if a == nil {
		if p.actions == nil {
			p.actions = map[string]*action{}
		}
		a = &action{}
		p.actions[name] = a
	}
	return a
}

// Expired reports whether the profile of an idle lane can be discarded.
func (p *Profile) Expired(nowUs int64) bool { return nowUs-p.usedUs > memoryUs }

// resume prepares the profile for the first call of a lane that was idle.
func (p *Profile) resume(nowUs int64) {
	for _, a := range p.actions { // order does not matter: the entries are independent
		for _, w := range a.windows() {
			if nowUs >= w.keptUntilUs {
				w.limit = 0
			}
		}
	}
}

// MaxInFlight returns the max_in_flight that would have kept calls from queueing inside the service since a time. It
// returns 0 unless they have queued for longer than a window allows, and more calls at once have not raised the throughput.
func (p *Profile) MaxInFlight(sinceUs int64) int {
	calls := 0
	for _, a := range p.actions { // order does not matter: they are added up
		for _, w := range a.windows() {
			if w.keptUntilUs-memoryUs >= max(sinceUs, 1) {
				calls += w.enough
			}
		}
	}
	if calls == 0 {
		return 0
	}
	return calls + max(calls/(newWorkLeaves-1), 1)
}

func (a *action) windows() [2]*window { return [...]*window{&a.first, &a.further} }

func (a *action) windowOf(c *Call) *window {
	if c.Continues {
		return &a.further
	}
	return &a.first
}

// limit returns the smaller of the windows' limits, or 0 if neither has one.
func (a *action) limit() int {
	if a.first.limit == 0 || a.further.limit == 0 {
		return a.first.limit + a.further.limit
	}
	return min(a.first.limit, a.further.limit)
}

// allows reports whether a call of an action may start. Throttled actions may share one quota, so a transaction does not
// begin at one of them while those that are half done wait at another.
func (p *Profile) allows(nowUs int64, a *action, c *Call) bool {
	if c.Works && c.Class.begins() && a.throttle.isOn(nowUs) {
		for _, other := range p.actions { // order does not matter: any one decides
			if other != a && other.throttle.isOn(nowUs) && other.holdsBack(a.throttle.hasPass(nowUs, c)) {
				return false
			}
		}
	}
	return a.allows(nowUs, c)
}

// holdsBack reports whether the action has waiting calls that go ahead of a transaction's first call.
func (a *action) holdsBack(hasPass bool) bool { return a.continuing > 0 || a.retrying > 0 && !hasPass }

// allows reports whether a call for which Call.limited holds may start. The call has a free slot, and must pass three checks:
//
//  1. the throttle, if the service's quota is flooded;
//  2. the window, if calls have queued inside the service;
//  3. the transactions that are half done, which need the service's capacity more than one that has not begun.
//
// An undo has only a share of the window to pass.
func (a *action) allows(nowUs int64, c *Call) bool {
	a.first.widen(nowUs)
	a.further.widen(nowUs)
	if !c.Works {
		return a.allowsUndo()
	}
	return a.throttle.allows(nowUs, c) && a.fitsWindow(c) && !a.yields(nowUs, c)
}

func (a *action) fitsWindow(c *Call) bool {
	w := a.windowOf(c)
	switch {
	case c.Class == BeginningHung:
		return a.limit() == 0 || a.hung < a.limit()
	case w.limit == 0:
		return true
	case c.line.aside && 2*len(w.pending) >= w.limit: // it must not make new work wait inside the service
		return false
	}
	return len(w.pending)+min(a.undos, w.limit/2) < w.limit
}

// yields reports whether the first call of a transaction must wait for the further calls of others.
func (a *action) yields(nowUs int64, c *Call) bool {
	if c.Class == Continuing || c.Continues || c.Class == BeginningHung {
		return false
	}
	if a.holdsBack(a.throttle.hasPass(nowUs, c)) {
		return true
	}
	// First calls that skip the service's queue would begin far more transactions than it can finish. So they get only
	// the places that further calls leave.
	skipsQueue := a.first.averageUs*quickDivisor < a.further.averageUs
	return skipsQueue && a.further.limit > 0 && len(a.first.pending)+len(a.further.pending) >= a.further.limit
}

// allowsUndo keeps the undos that follow a flood from queueing inside the service too. They get up to half of the window.
func (a *action) allowsUndo() bool {
	for _, w := range a.windows() {
		if w.limit > 0 && (a.undos >= w.limit/2 || len(w.pending)+a.undos >= w.limit) {
			return false
		}
	}
	return true
}

// start counts a call. active is the number of calls in flight in the lane, including this one.
func (a *action) start(nowUs int64, c *Call, active int) {
	if !c.Works {
		a.undos++
		return
	}
	a.inFlight++
	a.throttle.start(nowUs, c)
	if c.Class == BeginningHung {
		a.hung++
	} else {
		a.windowOf(c).start(nowUs, c, active)
	}
}

// finish reports whether the call has come out of a long queue inside the service.
func (a *action) finish(nowUs int64, c *Call, o Outcome) (queued bool) {
	if !c.Works {
		if o.Definite {
			a.undoUs = min(cmp.Or(a.undoUs, o.TookUs), o.TookUs)
		}
		for _, w := range a.windows() {
			if w.limit > 0 && len(w.pending) == 0 && o.Definite && o.TookUs <= similarUs(a.undoUs) { // no other call can raise the limit
				w.limit = max(w.limit, 2*(a.undos+1))
			}
		}
		a.undos--
		return false
	}
	a.inFlight--
	a.throttle.finish(nowUs, c, o)
	if c.Class == BeginningHung {
		a.hung--
	}
	return a.windowOf(c).finish(nowUs, c, o)
}
