package findings

import (
	"testing"

	"github.com/assent-tx/assent/internal/protocol/wire"
)

func TestCommitsThatTheBackupLacksAreNotBlamedOnTheDatabase(t *testing.T) {
	for want, p := range map[string]wire.DatabaseProblem{
		"The restored backup lacks 2 local commits of shop":                                     {Lost: 2, Aborted: 2, Unknown: 2},
		"The database of shop has lost 1 commit, and the restored backup lacks 2 local commits": {Lost: 3, Aborted: 2, Unknown: 2},
	} {
		p.Service = "shop"
		if got := commitsLost(&p).Cause; got != want {
			t.Errorf("cause = %q, want %q", got, want)
		}
	}
}
