package driver

import (
	"testing"

	"github.com/assent-tx/assent/internal/core/txn"
	"github.com/assent-tx/assent/internal/protocol/reason"
)

func TestActionsWaitForTheLevel(t *testing.T) {
	for _, c := range []struct {
		level uint32
		acts  bool
		want  reason.Code
	}{{txn.LevelActions - 1, true, reason.UpgradePending}, {txn.LevelActions - 1, false, reason.UnknownService}, {txn.LevelActions, true, reason.UnknownService}} {
		var n Driver
		n.members.Store(&members{level: c.level})
		if got := n.explainUpgrade(unknownError("hotel"), func() bool { return c.acts }); got.Code != c.want {
			t.Errorf("%+v: %v", c, got)
		}
	}
}
