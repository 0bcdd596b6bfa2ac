package single

import (
	"slices"
	"strings"
	"testing"

	"github.com/assent-tx/assent/internal/core/lock"
	"github.com/assent-tx/assent/internal/core/txn"
	"github.com/assent-tx/assent/internal/protocol/reason"
	"github.com/assent-tx/assent/internal/protocol/txnid"
	"github.com/assent-tx/assent/internal/test/sim"
)

// Few seeds reach the run in this file, so the test writes the log itself. The auditor must accept the correct run, and reject
// the faulty one that is closest to it.

// script writes the log of a shard that has the service s0.
type script struct {
	*home
	hideWounds bool // the fault: the same grants, without the wound that explains them
}

// record commits one entry.
func (s *script) record(commands ...[]byte) {
	entry := append(make([]byte, txn.HeaderBytes), slices.Concat(commands...)...)
	txn.PutHeader(entry, 1, s.w.time().WallMs)
	s.log.full = append(s.log.full, logged{term: 1, data: entry})
	index := uint64(len(s.log.full))
	s.audit.durable(index, &s.log.full[index-1], func() {
		s.log.effects = nil
		if err := s.log.oracle.Apply(index, 1, entry, &s.log.effects); err != nil {
			s.w.Fail("apply entry %d: %v", index, err)
		}
		if s.hideWounds {
			s.log.effects = slices.DeleteFunc(s.log.effects, func(e txn.Effect) bool { return e.Kind == txn.EffectWounded })
		}
	})
}

// begin returns the BEGIN of a transaction that locks the keys exclusively.
func begin(id txnid.ID, keys ...string) []byte {
	b := &txn.Begin{ID: id, TimeoutMs: 1000, Locks: []lock.Need{{Key: "s0", Mode: lock.IX}}}
	b.Branches = []txn.BeginBranch{{Service: "s0", Generation: 1, Ops: [][]byte{[]byte("{}")}}}
	for _, key := range keys {
		b.Locks = append(b.Locks, lock.Need{Key: "s0/" + key, Mode: lock.X})
	}
	return txn.AppendBegin(nil, b)
}

// end returns the commands that abort a transaction and release its keys.
func end(id txnid.ID) []byte {
	return txn.AppendAck(txn.AppendAbort(nil, txn.AbortCmd{ID: id, Reason: reason.Timeout}), txn.Ack{ID: id, Status: txn.BranchDone})
}

// In one entry, the waiter gets key a and then key c. An older transaction needs c and wounds it, so a passes to a newcomer.
func TestWoundedWaiterMayLoseItsKeyToAYoungerTransaction(t *testing.T) {
	for hideWounds, want := range map[bool]string{false: "", true: "ahead of the older waiter"} {
		w := &world{World: sim.NewWorld(0, 0, nil)}
		got := w.Run(func() {
			w.parts = []*participant{newParticipant(w, 0)}
			s := &script{home: newHome(w, 0, 1), hideWounds: hideWounds}
			w.homes = []*home{s.home}
			s.record(txn.AppendBoot(nil, txn.Boot{Incarnation: 1, Shards: 1}), txn.AppendLead(nil, txn.Lead{}), txn.AppendLevel(nil, txn.Level))
			s.record(txn.AppendPutService(nil, &txn.Service{Name: "s0", CommitURL: "http://s0"}))
			id := func(age byte) txnid.ID { return txnid.New(w.time().WallMs, [10]byte{9: age}) }
			holdsA, holdsB, holdsD, older, waiter, newcomer := id(1), id(2), id(3), id(4), id(5), id(6)

			s.record(begin(holdsA, "a"), begin(holdsB, "b"), begin(holdsD, "d"), begin(older, "b", "c"), begin(waiter, "a", "c", "d"))
			s.record(begin(newcomer, "a"), end(holdsA), end(holdsB))

			if need, holders, _ := s.log.oracle.Waiting(waiter, 1); need.Key != "s0/a" || !slices.Equal(holders, []txnid.ID{newcomer}) {
				w.Fail("the script does not reach its case:\n%s", s.log.oracle)
			}
		}).Failure
		if (got == "") != (want == "") || !strings.Contains(got, want) {
			t.Errorf("the auditor reports %q, want %q", got, want)
		}
	}
}
