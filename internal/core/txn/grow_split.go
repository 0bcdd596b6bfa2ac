package txn

import (
	"slices"

	"github.com/assent-tx/assent/internal/core/lock"
	"github.com/assent-tx/assent/internal/protocol/txnid"
)

// This file divides the state of a single shard at a GROW:
//
//	transactions, with their keys and messages   move to their new home
//	places in order queues                       move to the shard of their key, with their tickets
//	the lock table                               is copied to every shard
//	clocks, counters, expired ids, generations   are copied to every shard, so that nothing goes back
//	registry, members, audit trail, history      stay in shard 0
//
// The lock table is copied because it cannot be divided: a waiter has not yet queued for its later keys, so a part of the
// table could grant those keys out of order. Every transaction with locks thus seems to have requested all of them from
// every shard. A waiter needs the grant of every copy, and surplus locks are released like any others. New requests go
// only to the shard of their key, whose copy has all earlier holders.

// The sizes by which GrowthCopyBytes counts. They decide whether a GROW takes effect, so unlike the estimates in
// memory.go, they can change only with a new level.
const (
	copiedClaimBytes   = 640
	copiedLockBytes    = 256
	copiedServiceBytes = 192
	copiesOfKey        = 4 // in the table and in a waiter's request, each both encoded and decoded
)

// GrowthCopyBytes estimates the memory that a growth adds by copying the locks and the services' entries to every new
// shard. The result is the same on every replica. It takes time linear in the number of locks.
func (s *State) GrowthCopyBytes(shards uint32) uint64 {
	bytes := uint64(len(s.serviceEntries)) * copiedServiceBytes
	for _, id := range s.LiveIDs() {
		if !s.txns[id].hasClaim {
			continue
		}
		bytes += copiedClaimBytes
		for _, n := range slices.Concat(s.locks.Needs(id)) {
			bytes += uint64(copiedLockBytes + copiesOfKey*len(n.Key))
		}
	}
	return bytes * uint64(max(shards, 1)-1)
}

// parts are the new shards during a split. They share memory with the old state, and have only what Capture reads.
type parts []*State

func (p parts) home(id txnid.ID) *State { return p[id.Shard(uint32(len(p)))] }

// split returns the first state of each shard after a GROW in the given term. It does not change s, and encodes no ended
// transaction.
func (s *State) split(shards uint32, term uint64) []*Capture {
	p := make(parts, shards)
	for shard := range shards {
		p[shard] = s.emptyPart(shard, shards, term)
	}
	s.moveOpen(p)
	s.moveEnded(p)
	s.moveQueues(p)
	seeds := make([]*Capture, shards)
	for shard, part := range p {
		seeds[shard] = part.Capture()
	}
	return seeds
}

// emptyPart returns what a new shard inherits regardless of its transactions.
func (s *State) emptyPart(shard, shards uint32, term uint64) *State {
	part := New(shard, shards)
	part.grown, part.cut = true, Cut{Index: s.applied, Term: term, Inherited: s.lastForgotten}
	part.applied, part.term, part.level = s.applied, s.term, s.level
	part.booted, part.cluster, part.incarnation = s.booted, s.cluster, s.incarnation
	part.nowMs, part.wallMs = s.nowMs, s.wallMs
	part.restarting, part.restartedMs = s.restarting, s.restartedMs
	part.watermark, part.expiredAbove = s.watermark, s.expiredAbove
	part.numberedFromMs, part.keysUsed = s.numberedFromMs, s.keysUsed
	part.locks, part.grants = s.locks, s.grants
	part.order.lastTicket = s.order.lastTicket
	part.serviceEntries = s.serviceEntries
	part.keyPromise = s.keyPromise
	if shard > 0 {
		part.keyPromise.Excused, part.keyPromise.Provisional = nil, false // the shard numbers its own transactions from 1
		part.retiredGenerations = s.removedGenerations()
		return part
	}
	part.services, part.lastGeneration = s.services, s.lastGeneration
	part.members, part.placement, part.replicas, part.membersChangedAt = s.members, s.placement, s.replicas, s.membersChangedAt
	part.trail, part.backupExtents, part.lastForgotten = s.trail, s.backupExtents, s.lastForgotten
	return part
}

// removedGenerations returns the generations that the registry has assigned, and that no service has any longer. Shard 0
// rejects them by its registry, which the other shards lack.
func (s *State) removedGenerations() (removed []span) {
	end := s.lastGeneration + 1
	current := []uint64{end}
	for _, v := range s.serviceEntries { // order does not matter: the generations are sorted
		current = append(current, min(v.generation, end))
	}
	slices.Sort(current)
	from := uint64(1)
	for _, generation := range current {
		if generation > from {
			removed = append(removed, span{from, generation - 1})
		}
		from = generation + 1
	}
	return removed
}

func (s *State) moveOpen(p parts) {
	for _, id := range s.LiveIDs() {
		t, home := *s.txns[id], p.home(id)
		home.txns[id] = &t
		home.liveHeap.push(id)
		home.live++
		if !t.hasClaim {
			continue
		}
		request, claim := s.asForeign(&t)
		for _, part := range p {
			if part != home {
				request.Shard = part.shard
				t.Foreign = append(t.Foreign, request)
				part.claims[id] = claim
			}
		}
	}
}

// asForeign describes the locks of t as if t had requested them from another shard. It returns the records of the home
// and of that shard. Foreign.Keys stays 0, because the copy in the home's own table already counts towards MaxNeeds.
func (s *State) asForeign(t *Txn) (Foreign, *Claim) {
	granted := s.locks.Granted(t.ID)
	held, pending := s.locks.Needs(t.ID)
	all := lock.Normalize(append(held, pending...))
	request := Foreign{Request: 1, Granted: granted}
	for _, n := range all {
		if n.Key == lock.Service(n.Key) {
			request.Services = append(request.Services, n.Key)
		}
	}
	switch {
	case granted:
	case t.Interactive:
		request.Needs = lock.Normalize(pending)
	default: // a one-shot transaction may have to yield its locks, and then requests all of them again
		request.Needs = all
	}
	// An older transaction may be waiting because t need not yield at present. Only t's home can see when that changes.
	_, blocksOlder := s.WoundOf(t.ID)
	return request, &Claim{
		ID: t.ID, AgeMs: t.AgeMs, Request: 1, OneShot: !t.Interactive, Granted: granted, Token: t.Token, YieldRequested: blocksOlder,
	}
}

func (s *State) moveEnded(p parts) {
	for _, id := range s.hazards {
		home := p.home(id)
		home.txns[id] = s.txns[id]
		home.hazards = append(home.hazards, id)
	}
	for id := range s.outbox { // order does not matter: the outbox is a set
		home := p.home(id)
		home.txns[id] = s.txns[id]
		home.outbox[id] = struct{}{}
	}
	for _, t := range s.done.items[s.done.head:] {
		p.home(t.ID).done.push(t)
	}
	for _, t := range s.sagas.items[s.sagas.head:] {
		p.home(t.ID).sagas.push(t)
	}
	for i := range s.deferred {
		for _, t := range s.deferred[i] {
			p.home(t.ID).deferred[i].push(t)
		}
	}
}

func (s *State) moveQueues(p parts) {
	for id, v := range s.order.places { // order does not matter: a snapshot sorts the places
		for _, key := range s.order.keysOf(v) {
			places := p[OrderShard(key, uint32(len(p)))].order.places
			if places[id] == nil {
				places[id] = &QueuePlace{ID: id, Ticket: v.Ticket}
			}
			places[id].Keys = append(places[id].Keys, key)
		}
	}
}
