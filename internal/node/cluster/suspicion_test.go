package cluster

import (
	"strings"
	"testing"
	"time"

	"github.com/assent-tx/assent/internal/protocol/wire"
)

func TestOnlyALastingDifferenceBetweenNodesIsAFault(t *testing.T) {
	results := map[byte]wire.Reachability{'+': wire.Reachable, '-': wire.Unreachable, '~': wire.Unsteady, '?': ""}
	const cutOff = "-+ -+ -+ -+ "
	for _, c := range []struct {
		name   string
		rounds string // for each round, the probe results of n1 and n2
		want   string // the expected conclusion about n1
	}{
		{"cut off", cutOff, "fault"},
		{"cut off briefly", "-+ -+ -+", ""},
		{"down for all", "-- -- -- -- --", ""},
		{"restarting repeatedly", "-+ ++ -+ -- -+ -+ ++ -+", ""},
		{"overloaded", "-~ -~ -~ -~ -~", ""},
		{"a slow link", "~+ ~+ ~+ ~+ ~+", ""},
		{"the peer cannot probe", "-? -? -? -? -?", ""},
		{"the service restarts meanwhile", cutOff + "-- --", "fault"},
		{"healed", cutOff + strings.Repeat("++ ", confirmRounds), "healed"},
		{"flapping", cutOff + strings.Repeat("++ ", forgetRounds-1) + "-+", "fault"},
		{"healed long ago", cutOff + strings.Repeat("++ ", forgetRounds), ""},
		{"the service was deleted", cutOff + strings.Repeat("?? ", forgetRounds), ""},
	} {
		var all suspicions
		for round := range strings.FieldsSeq(c.rounds) {
			all = all.after(map[string]wire.Reachability{"n1": results[round[0]], "n2": results[round[1]]}, time.Unix(1, 0))
		}
		got := ""
		switch s := all["n1"]; {
		case s.confirmed && s.fault("n1", wire.Target{}).Healed:
			got = "healed"
		case s.confirmed:
			got = "fault"
		}
		if got != c.want || all["n2"].confirmed {
			t.Errorf("%s: got %q, want %q: %+v", c.name, got, c.want, all)
		}
	}
}
