package txn

import "github.com/assent-tx/assent/internal/protocol/reason"

// Once a one-phase transaction holds its locks, its participant may have committed without the coordinator knowing. An
// ABORT record, whether for a timeout or a client's request, therefore cannot decide the transaction. The ABORT only
// revokes it: from then on, the leader sends the participant rollbacks and no more prepares. The participant's response
// is recorded as the decision.
//
//	             ABORT                         rolled back: ABORT, refused
//	Preparing ----------> Preparing, revoked ------------------------------> Aborted
//	    |                        |             had committed: COMMIT
//	    | COMMIT                 +-----------------------------------------> Committed
//	    +------------------------------------------------------------------> Committed
//
// The rollback leaves a tombstone, so the participant refuses any prepare that is still in flight.

// revokes reports whether c is the first ABORT that must wait for the response of the one-phase participant of t, which
// may already have committed. The participant is then asked to roll back, and its response is the decision.
func (s *State) revokes(t *Txn, c *AbortCmd) bool {
	return s.revocable(t) && t.Revoked == nil && !c.Refused && c.Reason != reason.Wounded
}

// revocable reports whether t is in the state in which an abort needs the participant's confirmation (see Txn.Revoked):
// t is a one-phase transaction that is Preparing, and the log has reached LevelRevoke.
func (s *State) revocable(t *Txn) bool {
	return s.level >= LevelRevoke && t.Status == Preparing && t.OnePhase
}

func (s *State) revoke(t *Txn, why *Abort) {
	t.Revoked = why
	s.emit(Effect{Kind: EffectRevoked, ID: t.ID, Txn: t})
}
