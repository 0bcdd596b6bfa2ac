package txn

import "github.com/assent-tx/assent/internal/protocol/txnid"

// A refused retry proves nothing about an earlier attempt whose response was lost. The refusal may come from a
// gateway, or from a provider that is still processing that attempt. The transaction aborts, and DOUBT records
// that the action's outcome is still unknown.
//
//	started --ABORT, DOUBT--> doubted --ACTED done-----> undone
//	                                  --ACTED refused--> ended; the refusal was definite
//	                                  --ACK unknown----> hazard; the doubt remained

// Doubt records that the retry of an action was refused, although an earlier attempt may have taken effect.
type Doubt struct {
	ID     txnid.ID
	Branch uint32 // 0-based
	Reason string // the reason given in the refusal
}

// AppendDoubt appends a DOUBT command. The reason is truncated to MaxMessageBytes. A replica ignores the record unless
// the transaction has aborted, and the action was started and has no response yet.
func AppendDoubt(dst []byte, c Doubt) []byte {
	dst = append(append(dst, byte(kindDoubt)), c.ID[:]...)
	return str(uv(dst, uint64(c.Branch)), truncate(c.Reason))
}

func (r *reader) doubt() Doubt {
	return Doubt{ID: r.id(), Branch: r.uint32("branch"), Reason: r.string()}
}

func (s *State) applyDoubt(c Doubt) {
	t := s.txns[c.ID]
	if t == nil || int(c.Branch) >= len(t.Branches) {
		return
	}
	b := &t.Branches[c.Branch]
	if !b.undoable() || b.Status != BranchFinishing || b.Action.Progress != Started {
		return
	}
	a := *b.Action
	a.Progress = Doubted
	a.Result = []byte(c.Reason)
	s.replaceAction(t, int(c.Branch), &a)
	s.emit(Effect{Kind: EffectActed, ID: t.ID, Txn: t, Branch: c.Branch})
}

// unsent reports whether c is a valid ACK for a started action whose calls never reached the service.
func (s *State) unsent(t *Txn, c Ack) bool {
	b := &t.Branches[c.Branch]
	return s.level >= LevelDoubt && c.Status == BranchNeverContacted && b.undoable() && b.Action.Progress == Started
}
