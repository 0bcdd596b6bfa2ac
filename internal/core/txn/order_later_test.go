package txn

import (
	"bytes"
	"testing"
)

// orderLaterOfEach has the records of a local commit that takes its ticket late, up to its commit.
func orderLaterOfEach() [][]byte {
	id := testID(1)
	check := BeginBranch{Service: "shop", Generation: 1, Ops: [][]byte{{'2'}}, Action: &Action{Name: "check", Kind: Check}}
	begin := &Begin{ID: id, TimeoutMs: 1000, LocalIdleMs: 500, OrderLater: true, Branches: []BeginBranch{publish(localKey), check}}
	return [][]byte{
		AppendLevel(nil, LevelOrderLater), AppendBegin(nil, begin), AppendReady(nil, id, nil), AppendChecked(nil, id, LocalCommitted),
		AppendReady(nil, id, nil), AppendTicket(nil, id, 0), AppendReady(nil, id, nil),
	}
}

func TestLateOrderCommitsOnlyAtTheReadyAfterItsTicket(t *testing.T) {
	records := orderLaterOfEach()
	s := withEntry(t, New(0, 1), records[:2]...)
	for i, record := range records[2:] {
		restored, err := Restore(0, 1, snapshotOf(s))
		if err != nil || !bytes.Equal(snapshotOf(restored), snapshotOf(s)) {
			t.Fatalf("before record %d: restored differently: %v", i, err)
		}
		if got := restored.Get(testID(1)); got.Status.Decided() || !got.AwaitsOrder() {
			t.Fatalf("before record %d:\n%s", i, restored)
		}
		s = withEntry(t, restored, record)
	}
	if got := s.Get(testID(1)); !got.Status.Decided() || got.Abort != nil {
		t.Errorf("want a commit:\n%s", s)
	}
}

// Only the second READY shows that the queues in other shards have the final ticket.
func TestCheckDoesNotCommitATicketThatQueuesMayLack(t *testing.T) {
	id := testID(1)
	s := withEntry(t, New(0, 1), append(orderLaterOfEach()[:3], AppendTicket(nil, id, 0), AppendChecked(nil, id, LocalCommitted))...)
	if got := s.Get(id); got.Status.Decided() || got.Ticket == 0 {
		t.Errorf("want an undecided transaction with a ticket:\n%s", s)
	}
}
