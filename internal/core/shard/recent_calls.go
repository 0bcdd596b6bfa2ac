package shard

// Contact is what the transport saw of a service during a call.
type Contact uint8

// The kinds of contact.
const (
	ContactUnknown  Contact = iota // for example, the node could not make the call, or rejected the service's certificate
	ContactNone                    // no connection was made, or it ended without a response
	ContactResponse                // a response arrived, whatever it said
)

// The window of RecentCalls is the current slot and the ones before it: between 50 s and a minute in all.
const (
	recentSlots  = 6
	recentSlotUs = 10_000_000
)

// RecentCalls counts the calls to a service in the last minute. See wire.RecentCalls.
type RecentCalls struct {
	Calls, RateLimited              int32
	FailedPrepares, HandledPrepares int32
}

// recentCalls is what a leader remembers about its calls to a service, for findings. It affects no call or decision.
type recentCalls struct {
	slots [recentSlots]struct {
		number int64
		RecentCalls
	}
	contact Contact // of the latest call that a branch or a message was waiting for
	heardUs int64   // time of the latest response of any kind

	prepareError    string // of the latest failed prepare
	prepareFailedUs int64
}

func (c *recentCalls) slot(nowUs int64) *RecentCalls {
	number := max(nowUs, 0) / recentSlotUs
	s := &c.slots[number%recentSlots]
	if s.number != number {
		s.number, s.RecentCalls = number, RecentCalls{}
	}
	return &s.RecentCalls
}

// RecentCalls counts the calls to a service in the minute before nowUs. The time is a parameter, because the time of an
// idle shard stands still.
func (s *Shard) RecentCalls(service string, nowUs int64) (all RecentCalls) {
	p := s.participants.byService[service]
	if p == nil {
		return all
	}
	for _, slot := range p.recent.slots {
		if nowUs/recentSlotUs-slot.number < recentSlots {
			all.Calls += slot.Calls
			all.RateLimited += slot.RateLimited
			all.FailedPrepares += slot.FailedPrepares
			all.HandledPrepares += slot.HandledPrepares
		}
	}
	return all
}

func (c *recentCalls) noteContact(nowUs int64, contact Contact) {
	c.contact = contact
	if contact == ContactResponse {
		c.heardUs = nowUs
	}
}

// countCall adds a call that was sent to its service's recent calls. It must run before the branch handles the result.
func (s *Shard) countCall(c *recentCalls, ev *CallDone) {
	now := s.now.MonoUs
	counts := c.slot(now)
	counts.Calls++
	if ev.Throttled {
		counts.RateLimited++
	}
	handled := ev.Answer != Indefinite || ev.LockConflict
	if ev.Phase == PhasePrepare && handled {
		counts.HandledPrepares++
	}
	var b *branchRun
	if r := s.runs[ev.ID]; r != nil && int(ev.Branch) < len(r.branches) {
		b = &r.branches[ev.Branch]
	}
	// A call that is no longer needed is cut short, so its failure says nothing about the service.
	isMessage := b == nil && ev.Phase == PhaseDo
	if awaited := b != nil && b.calling && b.phase == ev.Phase && b.attempt == ev.Attempt; !awaited && !isMessage {
		return
	}
	c.noteContact(now, ev.Contact)
	if ev.Phase == PhasePrepare && !handled {
		c.prepareError, c.prepareFailedUs = ev.Reason, now
		if b.failures == 0 {
			counts.FailedPrepares++
		}
	}
}
