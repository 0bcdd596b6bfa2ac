package txn

import (
	"testing"

	"github.com/assent-tx/assent/internal/protocol/txnid"
)

// Payloads retained for an unresponsive participant are limited to MaxOwedBytes. Its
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
	const fit = MaxOwedBytes/(1<<20) - 1 // a payload takes a little more than its bytes
	first := decide()
	for i := 1; i < fit; i++ {
		if b := decide().Branches[0]; len(b.Ops) != 1 || b.OpsDropped {
			t.Fatalf("payload %d is gone: %d bytes are kept", i, c.s.OwedBytes())
		}
	}
	if b := decide().Branches[0]; len(b.Ops) != 0 || !b.OpsDropped || c.s.OwedBytes() > MaxOwedBytes {
		t.Fatalf("%d bytes are kept", c.s.OwedBytes())
	}
	c.apply(epochMs, AppendAck(nil, Ack{ID: first.ID, Fate: FateDone}))
	if b := decide().Branches[0]; len(b.Ops) != 1 {
		t.Fatalf("payload dropped with only %d bytes retained", c.s.OwedBytes())
	}
	if err := c.s.Check(); err != nil {
		t.Fatal(err)
	}
}
