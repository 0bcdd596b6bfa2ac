package txn

import "github.com/assent-tx/assent/internal/protocol/txnid"

// The shards of a backup are captured at different times, so a claim may be ahead of its home: it may have a later
// request, or be partly released. It would then never respond to the home's request. Other transactions time out, but one
// whose local transaction has committed cannot abort, so a restore aligns its claims with its home.

// LockRequest identifies the latest request of a transaction for locks at another shard.
type LockRequest struct {
	ID             txnid.ID
	Shard, Request uint32
}

// LocalCommitRequests returns the requests of this shard's transactions that have decided_by and still wait for locks.
func (s *State) LocalCommitRequests() (list []LockRequest) {
	for _, id := range s.LiveIDs() {
		t := s.txns[id]
		if t.Local == nil || t.Status != Active {
			continue
		}
		for i := range t.Foreign {
			list = append(list, LockRequest{ID: id, Shard: t.Foreign[i].Shard, Request: t.Foreign[i].Request})
		}
	}
	return list
}

// alignClaims makes this shard's claims respond to the requests. Keys that were released stay so: the old cluster had
// finished with them, and a restored transaction with decided_by prepares nothing.
func (s *State) alignClaims(requests []LockRequest) {
	for _, r := range requests {
		if claim := s.claims[r.ID]; claim != nil && r.Shard == s.shard {
			claim.Request = r.Request
			claim.AskedToGiveWay = claim.AskedToGiveWay || claim.Releasing // older waiters have not wounded a releasing claim
			claim.Releasing = false
		}
	}
}
