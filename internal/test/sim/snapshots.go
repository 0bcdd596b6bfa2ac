package sim

import (
	"encoding/binary"
	"fmt"

	"github.com/assent-tx/assent/internal/core/txn"
)

// Snapshot returns the bytes of a state's snapshot.
func Snapshot(s *txn.State) []byte { return Encode(s.Capture()) }

// Encode returns the bytes of a captured snapshot.
func Encode(c *txn.Capture) (snapshot []byte) {
	_ = c.Write(func(b []byte) error { // Write fails only if the callback does
		snapshot = append(snapshot, b...)
		return nil
	})
	return snapshot
}

// Load decodes what Snapshot has returned.
func Load(snapshot []byte) (*txn.State, error) {
	// The shard and the number of shards follow the version byte.
	shard, n := binary.Uvarint(snapshot[1:])
	shards, _ := binary.Uvarint(snapshot[1+n:])
	return txn.Restore(uint32(shard), uint32(shards), snapshot)
}

// Difference shows where two snapshots first differ.
func Difference(got, want []byte) string {
	const context = 48 // bytes on each side
	at := 0
	for at < min(len(got), len(want)) && got[at] == want[at] {
		at++
	}
	around := func(b []byte) []byte { return b[max(0, at-context):min(len(b), at+context)] }
	return fmt.Sprintf("around byte %d: %q, want %q", at, around(got), around(want))
}
