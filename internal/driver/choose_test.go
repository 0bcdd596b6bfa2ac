package driver

import (
	"strings"
	"testing"

	"github.com/assent-tx/assent/internal/shard"
	"github.com/assent-tx/assent/internal/txn"
	"github.com/assent-tx/assent/internal/wire"
)

func TestCallsPreferInstancesThatDeclareEveryMember(t *testing.T) {
	withParams := func(params map[string]string) []byte {
		d := wire.Declaration{Params: params, Locks: []wire.DeclaredLock{{Key: "a/{id}"}}}
		return encodeDeclarations(wire.Declarations{Operations: map[string]wire.Declaration{"debit": d}, Actions: map[string]wire.Declaration{"book": d}})
	}
	narrow, wide := withParams(map[string]string{"id": "integer"}), withParams(map[string]string{"id": "integer", "note": "string"})
	rollout := []*txn.Service{{Instance: "new", Operations: wide, SinceVersion: 2}, {Instance: "old", Operations: narrow, SinceVersion: 1}}
	leftover := []*txn.Service{{Operations: wide, SinceVersion: 1}, {Instance: "new", Operations: narrow, SinceVersion: 2}}
	const noted, plain = `{"op":"debit","id":1,"note":"rent","ignored":true}`, `{"op":"debit","id":1}`
	for name, c := range map[string]struct {
		instances []*txn.Service
		call      shard.Call
		payload   string
		want      string // empty if any instance may get it
	}{
		"with the new parameter":    {rollout, shard.Call{Phase: shard.PhasePrepare, Version: 2}, noted, "new"},
		"without it":                {rollout, shard.Call{Phase: shard.PhasePrepare, Version: 2}, plain, "old"},
		"a message":                 {rollout, shard.Call{Phase: shard.PhaseDo, Action: "book", AfterCommit: true}, noted, "new"},
		"an undo":                   {rollout, shard.Call{Phase: shard.PhaseUndo, Action: "book"}, noted, "new"},
		"under the old locks":       {rollout, shard.Call{Phase: shard.PhasePrepare, Version: 1}, noted, "old"},
		"a later execute":           {rollout, shard.Call{Phase: shard.PhaseExecute, Version: 2, First: 1}, noted, ""},
		"prepare of an open branch": {rollout, shard.Call{Phase: shard.PhasePrepare, Version: 2, Executed: 1}, noted, ""},
		"only the nameless has it":  {leftover, shard.Call{Phase: shard.PhasePrepare, Version: 2}, noted, ""},
	} {
		c.call.Operations = [][]byte{[]byte(c.payload)}
		if got := strings.Join(entryOf(&txn.Service{Version: 2, Instances: c.instances}).eligible(&c.call), " "); got != c.want {
			t.Errorf("%s: goes to %q, want %q", name, got, c.want)
		}
	}
}
