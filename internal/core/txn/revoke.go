package txn

import "github.com/assent-tx/assent/internal/protocol/reason"

// Once a one-phase transaction holds its locks, its participant may have committed without the coordinator
// knowing. A timeout or a client therefore cannot abort it with a record alone. The ABORT record revokes it
// instead: from then on the participant is asked to roll back, and never again to prepare, and its response is
// recorded as the decision.
//
//	             ABORT                         rolled back: ABORT, refused
//	Preparing ----------> Preparing, revoked ------------------------------> Aborted
//	    |                        |             had committed: COMMIT
//	    | COMMIT                 +-----------------------------------------> Committed
//	    +------------------------------------------------------------------> Committed
//
// The rollback leaves a tombstone, so the participant refuses any prepare that is still in flight.

// revokes reports whether an ABORT revokes the transaction.
func (s *State) revokes(t *Txn, c *AbortCmd) bool {
	return s.revocable(t) && t.Revoked == nil && !c.Refused && c.Reason != reason.Wounded
}

// revocable reports whether the transaction is in the only state in which it can be, or stay, revoked.
func (s *State) revocable(t *Txn) bool {
	return s.level >= LevelRevoke && t.Status == Preparing && t.OnePhase
}

func (s *State) revoke(t *Txn, why *Abort) {
	t.Revoked = why
	s.emit(Effect{Kind: EffectRevoked, ID: t.ID, Txn: t})
}
