package flow

import "cmp"

// Profile is what a lane has learned about its service. It must outlive a lane that is idle, or every flood would meet
// a node that knows nothing. Its zero value is ready for use.
type Profile struct {
	actions map[string]*action
	// usedUs is when the latest call ended.
	usedUs int64
}

// action is the state of one action's calls, or of the calls to prepared branches.
type action struct {
	// inFlight counts the calls that do work. hung is how many of them have timed out before. Those are kept out of the
	// windows, since they may hang again.
	inFlight, hung int
	// undos counts the first attempts of undos in flight, and continuing the calls that wait in that class.
	undos, continuing int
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
		if nowUs-p.usedUs > strikesLastUs {
			a.throttle.strikes = 0
		}
	}
}

// strikesLastUs is how long a lane must be idle for its 429s to be forgotten.
const strikesLastUs = 10_000_000

// MaxInFlight returns the max_in_flight that would have kept calls from queueing inside the service since a time. It
// returns 0 if they have not queued for longer than a window allows.
func (p *Profile) MaxInFlight(sinceUs int64) int {
	calls := 0
	for _, a := range p.actions { // order does not matter: they are added up
		for _, w := range a.windows() {
			if w.keptUntilUs-memoryUs >= max(sinceUs, 1) {
				calls += w.fits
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

// allows reports whether a call for which Call.limited holds may start.
func (a *action) allows(nowUs int64, c *Call) bool {
	a.first.widen(nowUs)
	a.further.widen(nowUs)
	w, limit := a.windowOf(c), a.limit()
	switch {
	case !c.Works:
		return a.allowsUndo()
	case a.throttle.applies(nowUs, c) && nowUs < a.throttle.nextUs():
		return false
	case c.Class == BeginningHung:
		return limit == 0 || a.hung < limit
	case w.limit > 0 && len(w.pending)+min(a.undos, w.limit/2) >= w.limit:
		return false
	case c.line.aside && w.limit > 0 && 2*len(w.pending) >= w.limit: // it must not make new work wait inside the service
		return false
	case c.Class == Continuing || c.Continues:
		return true
	case a.continuing > 0: // work that is half done needs the service's capacity more
		return false
	}
	// First calls that skip the service's queue would begin far more transactions than it can finish. So they get only
	// the places that further calls leave.
	skipsQueue := a.first.averageUs*quickDivisor < a.further.averageUs
	return !skipsQueue || a.further.limit == 0 || len(a.first.pending)+len(a.further.pending) < a.further.limit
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
	if a.throttle.applies(nowUs, c) {
		a.throttle.startedUs = nowUs
	}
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
