package shard

import (
	"slices"

	"github.com/assent-tx/assent/internal/core/lock"
	"github.com/assent-tx/assent/internal/core/txn"
	"github.com/assent-tx/assent/internal/protocol/reason"
	"github.com/assent-tx/assent/internal/protocol/txnid"
)

// A reservation is stuck if its confirm or cancel keeps failing. It still holds its keys in the commute mode (C), which
// other reservations can share. But once a reader waits for the stuck reservation, new reservations queue behind the
// reader:
//
//	reservation --waits for--> reader --waits for--> stuck reservation
//
// The lock shard then aborts the reader with a lock timeout. It treats a waiting exclusive writer in the same way. No
// request overtakes another and no holder loses a lock, so fairness and isolation do not depend on this file. A reader
// that delays no reservation keeps waiting.

// stuckReservationUs is how long after its decision a failing reservation counts as stuck. Readers wait out
// shorter failures.
const stuckReservationUs = 3_000_000

// maxEndedWaits limits how many blocking transactions one call of unblockReservation examines.
const maxEndedWaits = 64

// stuckServices returns the services at which confirming or canceling a transaction's reservation keeps failing.
func (s *Shard) stuckServices(id txnid.ID) (services []string) {
	r := s.runs[id]
	if r == nil {
		return s.foreign.watches[id].stuckAt
	}
	if !r.t.Status.Decided() || s.now.MonoUs-r.decidedUs < stuckReservationUs {
		return nil
	}
	for i := range r.branches {
		b, record := &r.branches[i], &r.t.Branches[i]
		failing := record.Status == txn.BranchFinishing && b.ackedStatus == 0 && b.failures > 0
		if failing && len(record.Commuting) > 0 {
			services = append(services, record.Service)
		}
	}
	return services
}

// reportStuck responds to another shard that asks about a transaction with locks there. It names each service at which
// confirming or canceling the transaction's reservation keeps failing.
func (s *Shard) reportStuck(inquiry *Message) {
	for _, service := range s.stuckServices(inquiry.ID) {
		s.send(Message{Kind: MessageStuck, To: inquiry.From, ID: inquiry.ID, Service: service})
	}
}

// handleStuck notes that another shard's transaction has a stuck reservation at m.Service. The note is never retracted:
// a branch that recovers releases its keys, and then blocks nothing.
func (s *Shard) handleStuck(m *Message) {
	if w, exists := s.foreign.watches[m.ID]; exists && !slices.Contains(w.stuckAt, m.Service) {
		w.stuckAt = append(w.stuckAt, m.Service)
		s.foreign.watches[m.ID] = w
	}
}

// waitsToReserve reports whether a transaction waits for a lock on this shard, in a mode that is compatible with the
// locks of reservations.
func (s *Shard) waitsToReserve(id txnid.ID) bool {
	need, _, waits := s.st.Waiting(id, 0)
	return waits && (need.Mode == lock.C || need.Mode == lock.IX)
}

// stuckWait returns a transaction's lock wait, if the blocker is a reservation whose confirm or cancel keeps failing.
func (s *Shard) stuckWait(id txnid.ID) (lock.Wait, bool) {
	need, blockers, _ := s.st.Waiting(id, maxBehind)
	for _, blocker := range blockers {
		if slices.Contains(s.stuckServices(blocker), lock.Service(need.Key)) {
			return lock.Wait{Owner: id, Key: need.Key, Mode: need.Mode, For: blocker}, true
		}
	}
	return lock.Wait{}, false
}

// unblockReservation aborts the transactions that block id while they themselves wait for a stuck reservation, one whose
// confirm or cancel keeps failing. An example is a reader that is queued ahead of id. unblockReservation does nothing if
// id waits for a stuck reservation directly.
func (s *Shard) unblockReservation(id txnid.ID) {
	if _, directly := s.stuckWait(id); directly {
		return
	}
	_, blockers, _ := s.st.Waiting(id, maxEndedWaits)
	for _, blocker := range blockers {
		if w, stuck := s.stuckWait(blocker); stuck {
			s.endStuckWait(w)
		}
	}
}

func (s *Shard) endStuckWait(w lock.Wait) {
	service := lock.Service(w.Key)
	text := "stopped waiting for " + w.Key + " (" + w.Mode.String() + ") so that others can proceed: transaction " + w.For.String() +
		" holds it, and its decision keeps failing at " + service
	if c := s.st.ForeignClaim(w.Owner); c != nil {
		home := w.Owner.Shard(s.cfg.Shards)
		if !s.foreign.links[home].unreachable {
			s.send(Message{Kind: MessageRejected, To: home, ID: w.Owner, Request: c.Request, Waiting: true, Service: service, Text: text})
		}
		return
	}
	if r := s.runs[w.Owner]; r != nil && r.waitsForLocks() && !r.deciding {
		s.proposeAbort(r, txn.AbortCmd{Reason: reason.LockTimeout, Message: text, Service: service})
	}
}
