package txn

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
)

// A restore can change the number of shards. That moves every id to another home, and every key to another
// lock shard and order shard, so it is allowed only if nothing is in progress. What remains is moved as follows:
//
//	retained outcomes         to the new home of their id
//	expired ids               to every shard, since each new home gets ids of several old ones
//	log time, grants, tickets the highest value, to every shard
//	registry, replica count   stay in shard 0
//	audit trail               of shard k, to shard k modulo the new number
//
// A participant keeps one watermark for each pair of shard and shard count, so the new shards start with none.
// Their first forgotten_below covers ids that other shards used to own. The promise of forgotten_below still holds, because
// all those ids have ended or expired. Shards other than 0 start without knowledge of services. They need it
// only to reject stale copies of the registry, and no node of the restored cluster has one.

// Unfinished counts what ties a state to its number of shards.
type Unfinished struct {
	Open    int // transactions that have not ended
	Outbox  int // ended transactions with undelivered messages
	Hazards int // ended transactions that wait for an operator
	Claims  int // locks held or awaited for transactions of other homes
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
		s.inheritTrails(old)
		states[i] = s
	}
	registry := states[0]
	registry.services = old[0].services
	registry.served = old[0].served
	registry.lastGeneration = old[0].lastGeneration
	registry.replicas = old[0].replicas
	registry.membersChangedAt = registry.applied
	moveOutcomes(old, states)
	return restoreAll(captureAll(states)) // decoding derives the counters and indexes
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

// inheritTrails takes over the audit trails of the old shards that map to this one. Merged trails are
// renumbered, and are subject to MaxAudited.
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
		s.addToTrail(e.Audit, e.AtMs)
	}
}

// moveOutcomes files every retained outcome at its new home, in the order in which they ended. One that was
// past retention and set aside is retained again, and the first FORGET sets it aside by the new shard's clocks.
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
		t.Foreign = nil // it names old shards, and they have released its locks
		for i := range t.Branches {
			if b := &t.Branches[i]; b.opsBytes() > 0 {
				s.keepOps(t, b) // merged shards share one MaxOwedBytes
			}
		}
		s.txns[t.ID] = t
		s.keep(t)
	}
}
