package flow

import "slices"

// The throttle protects a quota that all calls of an action share. A call that got a 429 may have taken effect, so a saga
// that times out with one must still be sent and undone. Under a flood, those sagas would use up the whole quota.
//
// Other 429s look much the same, such as one customer's limit or a provider that is busy. Spacing calls out then only loses
// work. So the throttle is off until a flood shows, and limits no new call for as long as a third of them succeed:
//
//	off --two rounds of a flood--> on --three rounds without a 429, or in which new calls succeed--> off
//
// DESIGN.md has the rules as a table, and follows one flood with numbers.

const (
	// The throttle counts responses in rounds of roundUs, and remembers keptRounds of them.
	roundUs, keptRounds = 1_000_000, 3
	// A round of a flood has at least min429s, and more than floodRatio of them for each success. Fewer may be bad luck.
	min429s, floodRatio = 16, 3
	// A round is selective if new calls succeed more than selectiveRatio times as often as all calls. A shared quota gives every
	// call the same chance, so these 429s concern only some calls. Up to maxSelective such rounds count against a flood.
	selectiveRatio, maxSelective = 2, 6
	// While the throttle is on, a round has turnsPerSuccess turns for each success in the best of the kept rounds.
	turnsPerSuccess = 2
	// After a new call has succeeded, passesPerSuccess new calls may start without a turn.
	passesPerSuccess = 3
	// After recoveredAfter new calls in a row have succeeded, the 429s of retries no longer keep the throttle on.
	recoveredAfter = 6
)

// throttle spaces out the calls of one action. It limits their rate and not their number, because a 429 takes no time: even
// one call at a time would soon get every waiting call rejected. A new call is the first attempt of a call.
type throttle struct {
	// untilUs is when the throttle turns off, unless a further 429 keeps it on.
	untilUs int64

	// round has the responses since roundStartUs, and previous those of the round before.
	round, previous round
	roundStartUs    int64
	// successes has the number of successes in each of the latest rounds.
	successes [keptRounds]int
	// selective is the number of selective rounds, less the later rounds of mostly 429s that were not selective.
	selective int
	// succeededInARow counts the new calls that have succeeded since the latest one that got a 429.
	succeededInARow int

	// passes is how many new calls may start without a turn.
	passes int
	// turnUs is when a call last took a turn, and newCallUs when a new call last started.
	turnUs, newCallUs int64
}

// round counts the responses to all calls, and to the new calls among them.
type round struct{ all, newCalls tally }

type tally struct{ successes, throttled int }

func (t tally) total() int            { return t.successes + t.throttled }
func (t tally) mostlyThrottled() bool { return t.throttled > t.successes }

func (t *tally) add(o Outcome) {
	if o.Throttled {
		t.throttled++
	} else {
		t.successes++
	}
}

func (r round) isSelective() bool {
	return r.newCalls.successes*r.all.total() > selectiveRatio*r.all.successes*r.newCalls.total()
}

// isFlood reports whether new calls and retries compete for too few successes. If no retry succeeds, the service is having
// a spell of 429s or has blocked some calls, and no quota is there to be protected.
func (r round) isFlood() bool {
	tooMany := r.all.throttled >= min429s && r.all.throttled > floodRatio*r.all.successes
	passesRunOut := passesPerSuccess*r.newCalls.successes < r.newCalls.total()
	retriesSucceed := r.all.successes > r.newCalls.successes
	return tooMany && passesRunOut && retriesSucceed
}

func (t *throttle) isOn(nowUs int64) bool { return nowUs < t.untilUs }

// hasPass reports whether a call may start without a turn, and ahead of the retries that wait for one.
func (t *throttle) hasPass(nowUs int64, c *Call) bool {
	return t.isOn(nowUs) && c.Failures == 0 && t.passes > 0
}

// needsTurn reports whether a call is spaced out. A call of a decided transaction has no deadline. It is left to its backoff,
// because compensations and the release of keys wait for it.
func (t *throttle) needsTurn(nowUs int64, c *Call) bool {
	return t.isOn(nowUs) && c.DeadlineUs != 0 && !t.hasPass(nowUs, c)
}

// nextTurnUs returns when the next call that needs a turn may start.
func (t *throttle) nextTurnUs() int64 {
	turns := turnsPerSuccess * max(slices.Max(t.successes[:]), 1)
	return min(t.turnUs+roundUs/int64(turns), t.untilUs)
}

func (t *throttle) allows(nowUs int64, c *Call) bool {
	return !t.needsTurn(nowUs, c) || nowUs >= t.nextTurnUs()
}

func (t *throttle) start(nowUs int64, c *Call) {
	if t.hasPass(nowUs, c) {
		t.passes--
	} else if t.needsTurn(nowUs, c) {
		t.turnUs = nowUs
	}
	if c.Failures == 0 {
		t.newCallUs = nowUs
	}
}

func (t *throttle) finish(nowUs int64, c *Call, o Outcome) {
	if !o.Definite && !o.Throttled {
		return
	}
	t.advance(nowUs, o)
	t.round.all.add(o)
	if c.Failures == 0 {
		t.finishNewCall(o)
	}
	if o.Throttled && t.isOn(nowUs) && t.succeededInARow < recoveredAfter {
		t.untilUs = nowUs + keptRounds*roundUs
	}
}

func (t *throttle) finishNewCall(o Outcome) {
	t.round.newCalls.add(o)
	if o.Throttled {
		t.succeededInARow = 0
		return
	}
	t.succeededInARow++
	t.passes = passesPerSuccess
}

// advance begins the round to which a response belongs, unless that is the current one.
func (t *throttle) advance(nowUs int64, o Outcome) {
	switch age := nowUs - t.roundStartUs; {
	case age >= keptRounds*roundUs && !t.isOn(nowUs):
		*t = throttle{roundStartUs: nowUs}
	case age >= roundUs:
		t.closeRound(nowUs)
	case o.Throttled && t.round.all.throttled == 0 && !t.previous.newCalls.mostlyThrottled() && !t.isOn(nowUs):
		// The successes before the first 429 would hide a flood for a round.
		t.round, t.roundStartUs = round{}, nowUs
	}
}

// closeRound judges the current round, and begins the next.
func (t *throttle) closeRound(nowUs int64) {
	r := t.round
	switch {
	case !r.all.mostlyThrottled():
	case r.isSelective():
		t.selective = min(t.selective+1, maxSelective)
	default:
		t.selective = max(t.selective-1, 0)
	}
	// A flood takes two rounds. One may be the arrival of a background job, or the end of a spell in which nothing succeeded.
	lasts := t.previous.newCalls.mostlyThrottled() && t.previous.all.successes > 0
	if r.isFlood() && lasts && t.selective == 0 {
		t.untilUs = nowUs + keptRounds*roundUs
	}
	// Retries may take every turn, and only a new call can show that new calls would succeed.
	if nowUs-t.newCallUs >= keptRounds*roundUs {
		t.passes = max(t.passes, 1)
	}
	copy(t.successes[:], t.successes[1:])
	t.successes[keptRounds-1] = r.all.successes
	t.round, t.previous, t.roundStartUs = round{}, r, nowUs
}
