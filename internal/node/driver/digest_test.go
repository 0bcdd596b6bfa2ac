package driver

import (
	"fmt"
	"testing"
	"time"

	"github.com/assent-tx/assent/internal/protocol/wire"
)

// Digests are stored, so they must be stable across versions for retries to be recognized.
func TestRequestDigestsAreStableAcrossVersions(t *testing.T) {
	op := wire.Operation{Service: "a", Payload: []byte("1"), Locks: []wire.DeclaredLock{{Key: "k"}}}
	act := wire.Operation{
		Service: "hotel", Action: "book", Payload: []byte("1"), After: []uint32{0}, AfterCommit: true, Delay: time.Minute,
		Locks: []wire.DeclaredLock{{Key: "rooms/7", Mode: wire.Shared}},
	}
	step := wire.Step{Operations: []wire.StepOperation{{Operation: act, Now: true}}, Locks: []wire.ServiceLock{{Service: "bank", DeclaredLock: act.Locks[0]}}}
	for want, got := range map[string][32]byte{
		"ae55a518a76980c201c62f518fb1a3a8a8bb232951e3200564012bafa1577fbf": submissionDigest(&wire.Submission{Operations: []wire.Operation{op}}),
		"d417fdc84670757d6899ebf4d068fd4160111623584fab396346cba2ab088616": stepDigest(&wire.Step{Operations: []wire.StepOperation{{Operation: op}}}, sortedLocks),
		"d8c518ba1fc3efd9e897d3bec6b9deb932da696d6a96ff056081e20999ee835c": submissionDigest(&wire.Submission{Operations: []wire.Operation{act}, Timeout: time.Hour}),
		"6c0f3c81213636db6a6144eac26d75cc20b31802ad61e91a8a64502ec329b6fc": stepDigest(&step, sortedLocks),
		"0a7ee185fb66e5008f3f9b2e408cbe30c8dbd841fdaab62fc7ad7e05c611acd0": actionDigest(&act),
		"1a210cbd67bafcc2dd4db4291bee8410323be5861b00bdc8a2c185dac3f88ffd": beginDigest(&wire.BeginRequest{Timeout: time.Minute, IdleTimeout: time.Second, RetryOf: "id"}),
		"b26d85d77e9f2cf7e6cd05be6a50349669800d35cbb84a1d674c8f3c0ad1ee43": submissionDigest(&wire.Submission{Operations: []wire.Operation{op, act}, IdempotencyKey: "k"}),
	} {
		if fmt.Sprintf("%x", got) != want {
			t.Errorf("%x, want %s", got, want)
		}
	}
}
