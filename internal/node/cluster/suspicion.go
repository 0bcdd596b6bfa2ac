package cluster

import (
	"time"

	"github.com/assent-tx/assent/internal/protocol/wire"
)

// A connectivity fault is confirmed once confirmRounds consecutive rounds of checks have found evidence of it. A
// service that merely restarts does not produce evidence for that long. A confirmed fault is forgotten only after
// forgetRounds consecutive rounds without evidence, so that a flapping link does not move leaders each time it flaps.
const (
	confirmRounds = 4
	forgetRounds  = 30
)

// suspicion tracks a possible connectivity fault over several rounds of checks, until the fault is confirmed or
// dismissed.
type suspicion struct {
	since     time.Time // when the first evidence was seen
	present   int       // consecutive rounds of checks that observed the fault
	absent    int       // consecutive rounds of checks that did not observe the fault
	confirmed bool
}

// after returns the state after one more round of checks. evidence says whether that round observed the fault. A zero
// result means that the fault is no longer suspected.
func (s suspicion) after(evidence bool, now time.Time) suspicion {
	if !evidence {
		s.present = 0
		s.absent++
		if !s.confirmed || s.absent >= forgetRounds {
			return suspicion{}
		}
		return s
	}
	if s.since.IsZero() {
		s.since = now
	}
	s.absent = 0
	s.present++
	s.confirmed = s.confirmed || s.present >= confirmRounds
	return s
}

// fault converts a confirmed suspicion to the form in which a node's status reports it.
func (s suspicion) fault(member string, target wire.Target) fault {
	return fault{Member: member, Target: target, Since: s.since, Healed: s.absent >= confirmRounds}
}

// suspicions holds, by member id, the evidence that members cannot connect to one particular service or action.
type suspicions map[string]suspicion

// after returns the suspicions after a round of probes, whose results are keyed by member. A failed probe is
// evidence only if another member connected promptly. Otherwise the service may be down or overloaded.
func (old suspicions) after(results map[string]wire.Reachability, now time.Time) suspicions {
	serviceUp := false
	for _, result := range results {
		serviceUp = serviceUp || result == wire.Reachable
	}
	next := suspicions{}
	for member, result := range results {
		if s := old[member].after(serviceUp && result == wire.Unreachable, now); !s.since.IsZero() {
			next[member] = s
		}
	}
	return next
}
