package node

import (
	"fmt"
	"testing"

	"github.com/assent-tx/assent/internal/reason"
	"github.com/assent-tx/assent/internal/txn"
	"github.com/assent-tx/assent/internal/wire"
)

// Digests are stored: a request without actions is recognized whichever version took it first.
func TestDigestsWithoutActions(t *testing.T) {
	op := wire.Operation{Service: "a", Payload: []byte("1"), Locks: []wire.DeclaredLock{{Key: "k"}}}
	for want, got := range map[string][32]byte{
		"ae55a518a76980c201c62f518fb1a3a8a8bb232951e3200564012bafa1577fbf": submissionDigest(&wire.Submission{Operations: []wire.Operation{op}}),
		"d417fdc84670757d6899ebf4d068fd4160111623584fab396346cba2ab088616": stepDigest(&wire.Step{Operations: []wire.StepOperation{{Operation: op}}}, sortedLocks),
	} {
		if fmt.Sprintf("%x", got) != want {
			t.Errorf("%x, want %s", got, want)
		}
	}
}

func TestActionsWaitForTheLevel(t *testing.T) {
	for _, c := range []struct {
		level uint32
		acts  bool
		want  reason.Code
	}{{txn.LevelActions - 1, true, reason.UpgradePending}, {txn.LevelActions - 1, false, reason.UnknownService}, {txn.LevelActions, true, reason.UnknownService}} {
		var n Node
		n.members.Store(&members{level: c.level})
		if got := n.tooEarly(unknownError("hotel"), func() bool { return c.acts }); got.Code != c.want {
			t.Errorf("%+v: %v", c, got)
		}
	}
}
