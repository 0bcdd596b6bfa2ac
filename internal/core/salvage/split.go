package salvage

import (
	"cmp"
	"errors"
	"slices"

	"github.com/assent-tx/assent/internal/core/txn"
	"github.com/assent-tx/assent/internal/protocol/txnid"
)

// Shard is the data that one surviving replica contributes to a salvaged backup.
type Shard struct {
	// State is the result of applying the entries that are known to be committed. Tail has the remaining entries.
	State *txn.State
	Tail  []txn.LogEntry
	// LastMs is the time of the last entry, in Unix ms. It is 0 if the replica never received an entry from a leader.
	LastMs uint64
	// KnowsIdentities is true if the state or the tail records a request of an authenticated caller.
	KnowsIdentities bool
	// Placement has the desired voters of each shard, which only shard 0 records. Unlike State, it includes the changes
	// in Tail. In an idle cluster, even an old change may be in Tail, because no later entry proves that it was
	// committed.
	Placement map[uint32][]string
	// Diverged wraps txn.ErrDiverged if the replica's state contradicts a hash in its log, and is otherwise nil.
	Diverged error
}

// Split divides a log into the entries that are provably committed, which it applies, and the rest, the tail. entries
// are the log's entries after its snapshot. The parameter committed is the highest index that the caller already knows
// to be committed. Split calls snapshot up to twice, and each call must return a new copy of the snapshot's state.
func Split(snapshot func() (*txn.State, error), entries []txn.LogEntry, committed uint64) (Shard, error) {
	st, err := snapshot()
	if err != nil {
		return Shard{}, err
	}
	p := proof{committed: committed, causes: map[cause]uint64{}}
	diverged, err := replay(st, entries, p.observe)
	if err != nil {
		return Shard{}, err
	}
	s := Shard{State: st, LastMs: st.NowMs(), KnowsIdentities: st.KnowsIdentities(), Placement: st.Placements(), Diverged: diverged}
	tail := slices.IndexFunc(entries, func(e txn.LogEntry) bool { return e.Index > p.committed })
	if tail < 0 {
		return s, nil
	}
	s.Tail = entries[tail:]
	if s.State, err = snapshot(); err != nil {
		return Shard{}, err
	}
	_, err = replay(s.State, entries[:tail], func(txn.LogEntry, []txn.Effect) {})
	return s, err
}

// replay applies entries to st as a replica would. diverged describes the first hash in the log that differs from the
// hash of st at the same index, and is nil if there is none.
func replay(st *txn.State, entries []txn.LogEntry, observe func(txn.LogEntry, []txn.Effect)) (diverged, _ error) {
	var effects []txn.Effect
	for _, e := range entries {
		effects = effects[:0]
		if err := st.Apply(e.Index, e.Term, e.Data, &effects); errors.Is(err, txn.ErrDiverged) {
			diverged = cmp.Or(diverged, err)
		} else if err != nil {
			return nil, err
		}
		for i := range effects {
			if f := &effects[i]; f.Kind == txn.EffectVerify {
				_, err := st.Hashed(f.Index, f.Capture.Hash())
				diverged = cmp.Or(diverged, err)
			}
		}
		observe(e, effects)
	}
	return diverged, nil
}

// A proof infers from a log's contents how much of the log was committed. A leader proposes some records only after it
// has applied a certain earlier record. The later record thus proves that the earlier record was committed, along with
// all entries before it. This relies on "Record first" and "Failover continues" in docs/internals/protocol.md:
//
//	a later record                       proves
//	an acknowledgement or a delivery     the decision
//	a commit                             the grant of the locks, or SEAL
//	an action's response                 its start
//	HASH                                 its VERIFY
//	any other than LEAD                  the first LEAD of its term
type proof struct {
	committed uint64
	// causes has the log index of each event, such as a decision, that a later record could prove to be committed.
	causes map[cause]uint64
	// ledTerm is the term of the latest LEAD record, and ledIndex is the index of the first LEAD record in that term.
	ledTerm, ledIndex uint64
}

type cause struct {
	kind   txn.EffectKind
	id     txnid.ID
	branch uint32
}

func (p *proof) observe(e txn.LogEntry, effects []txn.Effect) {
	proves := func(index uint64) {
		if index < e.Index { // a record proves nothing about its own entry, whose records were all proposed together
			p.committed = max(p.committed, index)
		}
	}
	byLeader := true
	for i := range effects {
		f := &effects[i]
		granted, decided := cause{txn.EffectGranted, f.ID, 0}, cause{txn.EffectDecided, f.ID, 0}
		switch f.Kind { //nolint:exhaustive // the other effects prove nothing
		case txn.EffectStale:
			byLeader = false
		case txn.EffectLed:
			byLeader = false
			if e.Term != p.ledTerm {
				p.ledTerm, p.ledIndex = e.Term, e.Index
			}
		case txn.EffectGranted, txn.EffectSealed:
			p.causes[granted] = e.Index
		case txn.EffectStarted:
			p.causes[cause{txn.EffectStarted, f.ID, f.Branch}] = e.Index
		case txn.EffectActed:
			proves(p.causes[cause{txn.EffectStarted, f.ID, f.Branch}])
		case txn.EffectDecided:
			p.causes[decided] = e.Index
			if f.Txn.Abort == nil {
				proves(p.causes[granted])
			}
		case txn.EffectAcked, txn.EffectDelivered:
			if f.Txn.Branches[f.Branch].Settled == nil { // a SETTLE proves nothing: it may be proposed before the decision is applied
				proves(p.causes[decided])
			}
		case txn.EffectVerified:
			proves(f.Index)
		}
	}
	if byLeader && e.Term == p.ledTerm {
		proves(p.ledIndex)
	}
}
