package txn

import (
	"bytes"
	"math/rand/v2"
	"runtime"
	"slices"
	"testing"

	"github.com/assent-tx/assent/internal/protocol/reason"
)

// bulkyState returns a state with n open transactions, which have even numbers, and n transactions in the outbox. Each
// transaction has a different payload.
func bulkyState(t *testing.T, n, payloadBytes int) *State {
	s := withEntry(t, New(0, 1), AppendLevel(nil, Level))
	random := rand.NewChaCha8([32]byte{})
	payload := make([]byte, payloadBytes)
	for i := range 2 * n {
		_, _ = random.Read(payload) // never fails
		message := BeginBranch{Service: "bus", Generation: 1, Ops: [][]byte{payload}, Action: &Action{Name: "publish", Kind: Retriable}}
		withEntry(t, s, AppendBegin(nil, &Begin{ID: testID(i), Branches: []BeginBranch{message, {Service: "db", Generation: 2}}}))
		if i%2 == 1 {
			withEntry(t, s, AppendCommit(nil, Commit{ID: testID(i), Enlisted: 2, Yes: []uint32{0}, ReadOnly: []uint32{1}}))
		}
	}
	if s.Live() != n || len(s.OutboxIDs()) != n {
		t.Fatalf("%d open and %d in the outbox, want %d of each", s.Live(), len(s.OutboxIDs()), n)
	}
	return s
}

func TestCaptureKeepsItsBytesWhileTheStateChanges(t *testing.T) {
	for _, payloadBytes := range []int{minSharedBytes - 1, minSharedBytes, 5000, 2*chunkBytes + 1} {
		s := bulkyState(t, 20, payloadBytes)
		want := snapshotOf(s)
		if !bytes.HasPrefix(want, s.appendHead(nil, nil)) {
			t.Fatalf("sharing payloads of %d bytes changes the encoding", payloadBytes)
		}
		x := s.Capture().Index()
		for i := range 40 {
			withEntry(t, s, AppendAbort(nil, AbortCmd{ID: testID(i), Reason: reason.Timeout}), AppendAck(nil, Ack{ID: testID(i), Status: BranchDone}))
		}
		size := int64(len(want))
		if x.Size() != size {
			t.Fatalf("size = %d, want %d", x.Size(), size)
		}
		for _, offset := range []int64{size, size - 1, size / 3, size * 2 / 3, x.starts[1].offset, x.starts[1].offset - 1, 0} {
			for _, n := range []int64{1, chunkBytes, size} {
				if !bytes.Equal(x.Range(offset, n), want[offset:min(offset+n, size)]) {
					t.Errorf("payloads of %d bytes: %d bytes from %d differ", payloadBytes, n, offset)
				}
			}
		}
	}
}

// Deliveries modify a transaction in place between Captures.
func TestCaptureKeepsItsBytesWhileMessagesAreDelivered(t *testing.T) {
	const messages = 6
	message := BeginBranch{Service: "bus", Generation: 1, Ops: [][]byte{nil}, Action: &Action{Name: "publish", Kind: Retriable}}
	s := withEntry(t, New(0, 1), AppendLevel(nil, Level),
		AppendBegin(nil, &Begin{ID: testID(1), Branches: slices.Repeat([]BeginBranch{message}, messages)}),
		AppendCommit(nil, Commit{ID: testID(1), Enlisted: messages, Yes: []uint32{0, 1, 2, 3, 4, 5}}))
	for i := uint32(0); i < messages; i += 2 {
		c := s.Capture()
		want := c.Hash()
		withEntry(t, s, AppendActed(nil, &Acted{ID: testID(1), Branch: i}), AppendActed(nil, &Acted{ID: testID(1), Branch: i + 1}))
		if c.Hash() != want {
			t.Errorf("the delivery of message %d has changed an earlier Capture", i+1)
		}
	}
	if s.TotalOutboxSize() != 0 || len(s.unshared) != 0 {
		t.Errorf("%d messages and %d unshared transactions remain", s.TotalOutboxSize(), len(s.unshared))
	}
}

func TestSnapshotsAllocateLittleBeyondTheState(t *testing.T) {
	s := bulkyState(t, 500, 16<<10)
	snapshot := snapshotOf(s)
	for name, c := range map[string]struct {
		limit float64
		run   func()
	}{
		"write and hash":     {0.1, func() { s.Hash() }},
		"index for a backup": {0.1, func() { s.Capture().Index() }},
		"restore": {1.2, func() {
			if _, err := Restore(0, 1, snapshot); err != nil {
				t.Error(err)
			}
		}},
	} {
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		c.run()
		runtime.ReadMemStats(&after)
		ratio := float64(after.TotalAlloc-before.TotalAlloc) / float64(len(snapshot))
		t.Logf("%s allocates %.2f times the snapshot's size", name, ratio)
		if ratio > c.limit {
			t.Errorf("%s: want at most %.2f", name, c.limit)
		}
	}
}
