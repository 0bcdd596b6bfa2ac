package txn

import (
	"testing"

	"github.com/assent-tx/assent/internal/protocol/txnid"
)

// Payloads retained for an unresponsive participant are limited to MaxKeptPayloadBytes. Its
// acknowledgements free space for later transactions.
func TestPayloadsKeptForUnresponsiveServicesAreBounded(t *testing.T) {
	c := newClocked(t, 0, epochMs)
	c.apply(epochMs, AppendLevel(nil, LevelSettle))
	payload := make([]byte, 1<<20)
	decide := func() *Txn {
		t.Helper()
		c.made++
		id := txnid.New(epochMs, [10]byte{9: byte(c.made)})
		c.apply(epochMs, AppendBegin(nil, &Begin{ID: id, Branches: []BeginBranch{{Service: "a", Generation: 1, Ops: [][]byte{payload}}}}),
			AppendCommit(nil, Commit{ID: id, Enlisted: 1, Yes: []uint32{0}}))
		return c.s.Get(id)
	}
	const fit = MaxKeptPayloadBytes/(1<<20) - 1 // one fewer, because each payload also counts opBytes of overhead
	first := decide()
	for i := 1; i < fit; i++ {
		if b := decide().Branches[0]; len(b.Ops) != 1 || b.OpsDropped {
			t.Fatalf("payload %d is gone: %d bytes are kept", i, c.s.KeptPayloadBytes())
		}
	}
	if b := decide().Branches[0]; len(b.Ops) != 0 || !b.OpsDropped || c.s.KeptPayloadBytes() > MaxKeptPayloadBytes {
		t.Fatalf("%d bytes are kept", c.s.KeptPayloadBytes())
	}
	c.apply(epochMs, AppendAck(nil, Ack{ID: first.ID, Status: BranchDone}))
	if b := decide().Branches[0]; len(b.Ops) != 1 {
		t.Fatalf("payload dropped with only %d bytes retained", c.s.KeptPayloadBytes())
	}
	if err := c.s.Check(); err != nil {
		t.Fatal(err)
	}
}

// After a restore, an operator can settle the check of a local commit before its decision. An ACK must not end that branch,
// because no replica could load a snapshot with an ended branch of an undecided transaction.
func TestAckOfASettledCheckIsIgnoredBeforeTheDecision(t *testing.T) {
	c := bootedShards(t, 1)[0]
	local := beginOf(testID(1), []string{"a", "db"})
	local.Branches[1].Action = &Action{Name: "check", Kind: Check}
	local.LocalIdleMs = 1000
	c.apply(epochMs, AppendBegin(nil, local))
	c.s = restoredFrom(t, backedUp(t, []*clocked{c}), secondIncarnation)[0]
	c.apply(epochMs, AppendSettle(nil, SettleCmd{ID: local.ID, Branch: 1, Committed: true}),
		AppendAck(nil, Ack{ID: local.ID, Branch: 1, Status: BranchHazardUnknown}))
	if b := c.s.Get(local.ID).Branches[1]; b.Settled == nil || b.Status != BranchOpen {
		t.Errorf("the check must be settled and still open:\n%s", c.s)
	}
}
