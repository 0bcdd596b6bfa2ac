package driver

import (
	"testing"

	"github.com/assent-tx/assent/internal/core/txn"
	"github.com/assent-tx/assent/internal/protocol/wire"
)

func TestStepIsReadOnlyIfEveryOperationRunsNowUnderSharedKeys(t *testing.T) {
	key := func(mode wire.LockMode) []wire.DeclaredLock { return []wire.DeclaredLock{{Key: "k", Mode: mode}} }
	declared := &wire.ServiceSpec{Operations: map[string]wire.Declaration{
		"balance": {Locks: key(wire.Shared)}, "peek": {Locks: key(wire.Update)}, "debit": {Locks: key(wire.Exclusive)}, "log": {},
		"append": {Locks: key(wire.Shared), Writes: true},
	}}
	single := wire.Declarations{Operations: map[string]wire.Declaration{"append": declared.Operations["append"]}}
	reg := &registry{}
	for _, v := range []*txn.Service{
		{Name: "bank", Version: 1, Operations: encodeDeclarations(declared.Declarations())},
		{Name: "plain", Actions: []txn.ServiceAction{{Name: "book", DoURL: "x", UndoURL: "x"}, {Name: "mail", DoURL: "x"}}},
		{Name: "journal", Version: 1, Operations: encodeDeclarations(single)},
		{Name: "isolated", Isolated: true},
	} {
		e := entryOf(v)
		v.PrepareURL, v.ExecuteURL, e.offered = "x", "x", v
		reg.byName.Set(v.Name, e)
	}

	now := func(service, op string, locks ...wire.DeclaredLock) wire.StepOperation {
		return wire.StepOperation{Now: true, Operation: wire.Operation{Service: service, Payload: []byte(`{"op":"` + op + `"}`), Locks: locks}}
	}
	shared, exclusive := key(wire.Shared)[0], key(wire.Exclusive)[0]
	deferred, action, message := now("bank", "balance"), now("plain", "", shared), now("plain", "")
	deferred.Now, action.Action, message.Now, message.Action = false, "book", false, "mail"
	nameless := now("journal", "", shared)
	nameless.Payload = []byte(`{}`)
	step := func(ops ...wire.StepOperation) *wire.Step { return &wire.Step{Number: 1, Operations: ops} }
	locking := func(l wire.DeclaredLock, op wire.StepOperation) *wire.Step {
		s := step(op)
		s.Locks = []wire.ServiceLock{{Service: op.Service, DeclaredLock: l}}
		return s
	}
	for name, c := range map[string]struct {
		step *wire.Step
		want bool
	}{
		"a declared shared key":             {step(now("bank", "balance")), true},
		"a named shared key":                {step(now("plain", "", shared)), true},
		"a shared key of the step":          {locking(shared, now("plain", "")), true},
		"two reads":                         {step(now("bank", "balance"), now("plain", "", shared)), true},
		"an exclusive key of the step":      {locking(exclusive, now("plain", "", shared)), false},
		"a write under a shared key":        {step(now("bank", "append"), now("bank", "balance")), false},
		"that write, without its name":      {step(nameless), false},
		"the mode update":                   {step(now("bank", "peek")), false},
		"a declared write, named as a read": {step(now("bank", "debit", shared)), false},
		"a read and a write":                {step(now("bank", "balance"), now("bank", "debit")), false},
		"a read and no key":                 {step(now("bank", "balance"), now("bank", "log")), false},
		"the whole service":                 {step(now("plain", "")), false},
		"a service that takes no locks":     {step(now("isolated", "", shared)), false},
		"a deferred read":                   {step(deferred), false},
		"an action":                         {step(action), false},
		"a read and a message":              {step(now("bank", "balance"), message), false},
	} {
		p := &planner{reg: reg, shards: 1, undeclared: func(string, operationRef) {}}
		if plan, err := p.step(NewID(), c.step); err != nil || plan.readOnly != c.want {
			t.Errorf("%s: read-only = %t, error = %v, want %t", name, plan.readOnly, err, c.want)
		}
	}
}
