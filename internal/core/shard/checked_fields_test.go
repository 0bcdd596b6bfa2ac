package shard

import (
	"fmt"
	"testing"

	"github.com/assent-tx/assent/internal/core/txn"
)

func TestUndoIsCheckedOnlyIfItsActionWas(t *testing.T) {
	for _, c := range []struct {
		name    string
		level   int
		outcome string
		want    bool
	}{
		{"checked", txn.Level, "answer t1 0 done checked", true},
		{"not checked", txn.Level, "answer t1 0 done", false},
		{"without a response", txn.Level, "answer t1 0 lost", true},
		{"checked below the level", txn.Floor, "answer t1 0 done checked", false},
		{"without a response below the level", txn.Floor, "answer t1 0 lost", false},
	} {
		for _, restart := range []string{"crash", "crash snapshot=true"} {
			t.Run(c.name+", "+restart, func(t *testing.T) {
				p := play{newScenario(scenarioDefaults()), t}.do("lead level=%d; submit t1 tombstone=a undoable=b; %s", c.level, c.outcome)
				p.do("rollback t1; %s; lead; raise", restart)
				if c.outcome != "answer t1 0 lost" {
					p.do("answer t1 1 refused definite")
				}
				if call := p.calls[fmt.Sprint(testID(1), "/0")]; call.Phase != PhaseUndo || call.Checked != c.want {
					t.Errorf("the call is a %s with Checked %v", call.Phase, call.Checked)
				} else if (call.Dropped == "note") != (c.name == "checked") {
					t.Errorf("the undo may ignore %q", call.Dropped)
				}
			})
		}
	}
}
