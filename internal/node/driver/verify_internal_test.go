package driver

import (
	"testing"

	"github.com/assent-tx/assent/internal/core/shard"
	"github.com/assent-tx/assent/internal/core/txn"
)

func TestOnlyTheLatestAndTheLoggedCaptureWaitToBeHashed(t *testing.T) {
	var l latestCapture
	var logged uint64
	put := func(index uint64, wantStart bool) {
		t.Helper()
		if start := l.put(shard.Capture{Index: index, State: &txn.Capture{}}, logged); start != wantStart {
			t.Fatalf("capture %d starts a goroutine: %v, want %v", index, start, wantStart)
		}
	}
	take := func(want uint64) {
		t.Helper()
		if c, ok := l.take(); c.Index != want || ok != (want != 0) {
			t.Fatalf("took capture %d (%v), want %d", c.Index, ok, want)
		}
	}
	put(1, true)
	take(1)
	put(2, false) // 1 is being hashed
	put(3, false)
	take(3)
	take(0)
	put(4, true)
	take(4)

	logged = 6
	for index := uint64(5); index <= 8; index++ {
		put(index, false)
	}
	take(6)
	take(8)
	take(0)
}
