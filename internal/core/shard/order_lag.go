package shard

import (
	"cmp"
	"slices"

	"github.com/assent-tx/assent/internal/protocol/txnid"
)

// This file measures how long transactions have waited in order queues. A place has no time, and its transaction may be
// at another shard. But tickets rise, so the leader notes the highest one now and then.

const (
	ticketMarkUs   = 2_000_000 // the least time between two marks
	maxTicketMarks = 1024      // beyond this, every other mark is dropped

	orderBlockedUs = 15_000_000 // a key whose head has not changed for this long while others wait is blocked
)

// ticketMark says that every ticket up to its own had been issued at its time.
type ticketMark struct {
	ticket uint64
	atUs   int64
}

// OrderLag describes the queue of an order key in which transactions wait. Times are in Unix ms by the leader's clock.
type OrderLag struct {
	Key     string   // with the service's name; empty if no transaction is known to wait
	Head    txnid.ID // the transaction for which the others wait
	Behind  int      // how many wait
	SinceMs uint64   // the first of them has waited at least since then
	MovedMs uint64   // when the head last changed; 0 if it has not since this leader saw others wait
	// BlockedKeys counts the service's blocked keys in this shard. A message with several keys spreads a block to all of them.
	BlockedKeys int
}

// markTickets is called after every event.
func (s *Shard) markTickets() {
	marks := s.ordering.marks
	var latest ticketMark
	if len(marks) > 0 {
		latest = marks[len(marks)-1]
	}
	if s.st.LastTicket() <= latest.ticket || len(marks) > 0 && s.now.MonoUs < latest.atUs+ticketMarkUs {
		return
	}
	if len(marks) == maxTicketMarks {
		for i := range maxTicketMarks / 2 {
			marks[i] = marks[2*i]
		}
		marks = marks[:maxTicketMarks/2]
	}
	s.ordering.marks = append(marks, ticketMark{s.st.LastTicket(), s.now.MonoUs}) //nolint:gocritic // marks is that slice
}

// orderLag describes the service's queue in which a transaction has waited the longest.
func (s *Shard) orderLag(service string) OrderLag {
	key := s.st.OldestBacklog(service)
	if key == "" {
		return OrderLag{}
	}
	queue, marks := s.st.OrderQueue(key), s.ordering.marks
	at, _ := slices.BinarySearchFunc(marks, queue[1].Ticket, func(m ticketMark, ticket uint64) int { return cmp.Compare(m.ticket, ticket) })
	if at == len(marks) {
		return OrderLag{}
	}
	lag := OrderLag{Key: key, Head: queue[0].ID, Behind: len(queue) - 1, SinceMs: s.wallMs(marks[at].atUs)}
	if q := s.ordering.busy[key]; q != nil {
		lag.MovedMs = s.wallMs(q.movedUs)
	}
	lag.BlockedKeys = s.blockedKeys(service)
	return lag
}

func (s *Shard) blockedKeys(service string) (n int) {
	cutoffUs, oldTicket := s.now.MonoUs-orderBlockedUs, uint64(0)
	for _, m := range s.ordering.marks {
		if m.atUs <= cutoffUs {
			oldTicket = m.ticket
		}
	}
	for key := range s.st.Backlogs(service) { // order does not matter: they are counted
		if q := s.ordering.busy[key]; s.st.OrderQueue(key)[1].Ticket <= oldTicket && (q == nil || q.movedUs <= cutoffUs) {
			n++
		}
	}
	return n
}
