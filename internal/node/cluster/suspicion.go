package cluster

import (
	"time"

	"github.com/assent-tx/assent/internal/protocol/wire"
)

// A fault is confirmed after confirmRounds consecutive rounds with evidence. A service that merely restarts does not
// produce evidence for that long. A confirmed fault is forgotten only after forgetRounds consecutive rounds without
// evidence, so that a flapping link does not move leaders each time it flaps.
const (
	confirmRounds = 4
	forgetRounds  = 30
)

// suspicion accumulates the evidence for one fault.
type suspicion struct {
	since     time.Time // when the first evidence was seen
	present   int       // consecutive rounds with evidence
	absent    int       // consecutive rounds without evidence
	confirmed bool
}

// after returns the suspicion after one more round. The zero value means that no suspicion is left.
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

// suspicions holds the members that may be cut off from one target.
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
