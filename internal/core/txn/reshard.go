package txn

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
)

// A restore can change the number of shards. The number determines the home shard of each transaction id, and the shard
// of each lock key and order key. So it can change only if the backup has no work in progress. The remaining state is
// moved as follows:
//
//	retained outcomes         to the new home of their id
//	expired ids               to every shard, since each new home gets ids of several old ones
//	log time, grants, tickets the highest value, to every shard
//	registry, replica count   stay in shard 0
//	audit trail               of shard k, to shard k modulo the new number
//
// A participant keeps one watermark for each pair of shard number and shard count, so it has no watermark for the new
// shards yet. The first watermark (forgotten_below) that a new shard sends also covers ids that belonged to other
// shards. That is safe, because all those ids have ended or expired. For the same reason, a grown cluster stops
// presenting itself as one shard (State.Grown).
//
// Shards other than 0 start with an empty State.serviceEntries. They need its old entries only to detect stale copies of the
// registry, and no node of the restored cluster has a stale copy.

// Unfinished counts the work in progress that prevents a change in the number of shards.
type Unfinished struct {
	Open    int // transactions that have not ended
	Outbox  int // ended transactions with undelivered messages
	Hazards int // ended transactions that wait for an operator
	Claims  int // foreign claims: locks held or requested outside a transaction's home shard
	Queued  int // places in order queues
}

// String lists the counts that are not zero.
func (u Unfinished) String() string {
	var parts []string
	for _, c := range []struct {
		what string
		n    int
	}{
		{"open transactions", u.Open},
		{"transactions with undelivered messages", u.Outbox},
		{"unresolved hazards", u.Hazards},
		{"lock claims between shards", u.Claims},
		{"places in order queues", u.Queued},
	} {
		if c.n > 0 {
			parts = append(parts, fmt.Sprintf("%s: %d", c.what, c.n))
		}
	}
	return strings.Join(parts, "; ")
}

// UnfinishedError is returned by PlanRestore if work in progress keeps the number of shards from changing.
type UnfinishedError struct{ Unfinished }

func (e *UnfinishedError) Error() string {
	return "the backup has unfinished work (" + e.Unfinished.String() + ")"
}

// reshard redistributes the states of all shards of a backup over a new number of shards. It consumes the old states.
func reshard(old []*State, shards uint32) ([]*State, error) {
	if shards < 1 || shards > MaxShards {
		return nil, fmt.Errorf("%d shards, must be 1 to %d", shards, MaxShards)
	}
	if err := checkReshardable(old); err != nil {
		return nil, err
	}
	states := make([]*State, shards)
	watermark, spans := expiredAnywhere(old)
	for i := range states {
		s := New(uint32(i), shards)
		s.booted = true
		s.cluster = old[0].cluster
		s.incarnation = old[0].incarnation
		s.keyPromise = old[0].keyPromise
		s.watermark = watermark
		s.expiredAbove = spans
		for _, o := range old {
			s.applied = max(s.applied, o.applied)
			s.term = max(s.term, o.term)
			s.level = max(s.level, o.level)
			s.nowMs = max(s.nowMs, o.nowMs)
			s.wallMs = max(s.wallMs, o.wallMs)
			s.keysUsed = s.keysUsed || o.keysUsed
			s.grants = max(s.grants, o.grants)
			s.order.lastTicket = max(s.order.lastTicket, o.order.lastTicket)
		}
		if s.level >= LevelKeyPromise && s.keyPromise.PeriodMs == 0 { // only another shard had reached that level
			s.startKeyPromise()
		}
		s.inheritTrails(old)
		states[i] = s
	}
	registry := states[0]
	registry.services = old[0].services
	registry.serviceEntries = old[0].serviceEntries
	registry.lastGeneration = old[0].lastGeneration
	registry.replicas = old[0].replicas
	registry.membersChangedAt = registry.applied
	moveOutcomes(old, states)
	return restoreAll(captureAll(states)) // a round trip through snapshots rebuilds the derived counters and indexes
}

func checkReshardable(old []*State) error {
	if len(old) == 0 {
		return errors.New("no shards to redistribute")
	}
	var u Unfinished
	for i, s := range old {
		switch {
		case !s.booted:
			return fmt.Errorf("%w: shard %d never had a leader", ErrFormat, i)
		case s.cluster != old[0].cluster || s.incarnation != old[0].incarnation:
			return fmt.Errorf("%w: shards 0 and %d are of different clusters or incarnations", ErrFormat, i)
		}
		u.Open += s.live
		u.Outbox += len(s.outbox)
		u.Hazards += len(s.hazards)
		u.Claims += len(s.claims)
		u.Queued += len(s.order.places)
	}
	if u != (Unfinished{}) {
		return &UnfinishedError{u}
	}
	return nil
}

// expiredAnywhere returns the union of the shards' expired timestamps, as a watermark and the spans above it.
func expiredAnywhere(old []*State) (watermark uint64, spans []span) {
	var all []span
	for _, s := range old {
		watermark = max(watermark, s.watermark)
		all = append(all, s.expiredAbove...)
	}
	slices.SortFunc(all, func(a, b span) int { return cmp.Compare(a.from, b.from) })
	last := &watermark
	for _, p := range all {
		if p.from <= *last+1 {
			*last = max(*last, p.to)
			continue
		}
		spans = append(spans, p)
		last = &spans[len(spans)-1].to
	}
	return watermark, spans
}

// inheritTrails gives this shard the audit trail of every old shard whose number, modulo the new number of shards, is
// s.shard. If there are several, their entries are merged by time, renumbered, and limited to MaxAudited.
func (s *State) inheritTrails(old []*State) {
	var entries []*AuditEntry
	for i := int(s.shard); i < len(old); i += int(s.shards) {
		entries = append(entries, old[i].trail...)
	}
	if int(s.shard+s.shards) >= len(old) {
		s.trail = entries
		return
	}
	slices.SortStableFunc(entries, func(a, b *AuditEntry) int { return cmp.Compare(a.AtMs, b.AtMs) })
	for _, e := range entries {
		s.keepInTrail(*e)
	}
}

// moveOutcomes moves every ended transaction to its new home shard, in the order in which the transactions ended. A
// transaction from State.deferred, whose retention was already over, returns to ordinary retention. A later FORGET
// decides by the new shard's clocks whether to defer it again.
func moveOutcomes(old, states []*State) {
	var ended []*Txn
	for _, s := range old {
		ended = slices.AppendSeq(ended, maps.Values(s.txns)) // order does not matter: they are sorted below
	}
	slices.SortFunc(ended, func(a, b *Txn) int {
		return cmp.Or(cmp.Compare(a.endedLogMs, b.endedLogMs), slices.Compare(a.ID[:], b.ID[:]))
	})
	for _, t := range ended {
		s := states[t.ID.Shard(uint32(len(states)))]
		t.Foreign = nil // Foreign has the numbers of old shards, which have already released the transaction's locks
		for i := range t.Branches {
			if b := &t.Branches[i]; b.opsBytes() > 0 {
				s.keepOps(t, b) // the payloads from several old shards must now fit in one shard's MaxKeptPayloadBytes
			}
		}
		t.Recount()
		s.txns[t.ID] = t
		s.keep(t)
	}
}
