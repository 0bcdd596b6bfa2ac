package driver

import (
	"bytes"
	"cmp"
	"encoding/json"
	"slices"

	"github.com/assent-tx/assent/internal/declare"
	"github.com/assent-tx/assent/internal/lock"
	"github.com/assent-tx/assent/internal/reason"
	"github.com/assent-tx/assent/internal/shard"
	"github.com/assent-tx/assent/internal/txn"
	"github.com/assent-tx/assent/internal/wire"
)

// This file applies the operations that services declare: it derives locks from them, and selects the instances
// that can run a call.

// encodeDeclarations returns the form in which the log stores declarations, or nil if there are none. Equal
// declarations have equal bytes.
func encodeDeclarations(d wire.Declarations) []byte {
	if d.IsZero() {
		return nil
	}
	stored, _ := json.Marshal(d) //nolint:errchkjson // strings and numbers always encode
	return stored
}

func decodeDeclarations(stored []byte) (d wire.Declarations) {
	if len(stored) > 0 {
		_ = json.Unmarshal(stored, &d) // encodeDeclarations wrote it
	}
	return d
}

// checkDeclarations rejects a registration whose declarations are invalid.
func checkDeclarations(spec *wire.ServiceSpec) error {
	for _, a := range spec.Actions {
		if len(a.Declaration.Locks) > 0 && a.UndoURL == "" {
			return reason.InField(reason.New(reason.InvalidService, `add "undo", or omit the field`, "the action runs after the commit, when the transaction no longer holds locks"), "actions."+a.Name+".locks")
		}
	}
	return declare.Check(spec.Declarations())
}

// declarations is the compiled form of everything that applies to a service.
type declarations struct {
	rules  declare.Rules
	stored [][]byte // the stored form of each of rules.Current
	// unreadable is true if this version cannot compile one of them, as when a later version has stored it.
	unreadable bool
}

func compileDeclarations(v *txn.Service) *declarations {
	d := &declarations{stored: v.Declarations()}
	compile := func(list [][]byte) (sets []*declare.Set) {
		for _, stored := range list {
			set, err := declare.Compile(decodeDeclarations(stored))
			sets, d.unreadable = append(sets, set), d.unreadable || err != nil
		}
		return sets
	}
	d.rules = declare.Rules{Current: compile(d.stored), Retired: compile(v.Retired)}
	return d
}

// derive appends the locks that follow from the service's declarations. declared is true if the operation needs
// no others.
func (n *Node) derive(dst []lock.Need, e *registered, op *wire.Operation, act *txn.Action, at operationRef) (_ []lock.Need, declared bool, _ *reason.Error) {
	v := e.service
	if v.Version == 0 {
		return dst, false, nil
	}
	derived := declare.Derived{Locks: []wire.DeclaredLock{{Key: wire.WholeService}}}
	if d := e.declarations(); !d.unreadable {
		var err *reason.Error
		if derived, err = d.rules.Derive(op.Action, op.Payload); err != nil {
			err.Message = at.String() + " at service \"" + v.Name + "\": " + err.Message
			return dst, false, err.About(at.String() + ".payload")
		}
	}
	if v.Isolated || act != nil && act.Kind == txn.Retriable {
		return dst, derived.Declared, nil
	}
	if len(dst)+len(derived.Locks) > txn.MaxNeeds {
		return dst, false, reason.New(reason.TooManyKeys, "split the work", "the operations have more than %d locks", txn.MaxNeeds)
	}
	for _, l := range derived.Locks {
		dst = append(dst, n.need(v.Name, l))
	}
	return dst, derived.Declared, nil
}

// firstKey returns the first key that an operation names or that its declaration derives, or "".
func (e *registered) firstKey(op *wire.Operation) string {
	locks := op.Locks
	if len(locks) == 0 && e.service.Version > 0 && !e.declarations().unreadable {
		derived, _ := e.declarations().rules.Derive(op.Action, op.Payload) // a rejected request needs no good home
		locks = derived.Locks
	}
	if len(locks) == 0 {
		return ""
	}
	return locks[0].Key
}

// eligible returns the names of the instances that should get a call, or nil if all may. While instances
// disagree, work goes only to those that declare it. Of these, new work under derived locks goes to the ones whose
// declarations the locks were derived from, if any remain. Other calls must not wait for those: they may have
// stopped, and the nameless instance never expires.
func (e *registered) eligible(c *shard.Call) []string {
	if e.service.Version == 0 || len(e.service.Instances) < 2 || len(c.Operations) == 0 {
		return nil
	}
	d := e.declarations()
	if len(d.stored) < 2 || d.unreadable {
		return nil
	}
	accepts := make([]bool, len(d.stored))
	for i, set := range d.rules.Current {
		accepts[i] = !slices.ContainsFunc(c.Operations, func(payload []byte) bool { return !d.rules.Accepts(set, c.Action, payload) })
	}
	begins := !c.Opened && c.Executed == 0 && c.Phase != shard.PhaseUndo && !c.AfterCommit
	restricted := begins && (c.Action == "" || d.rules.HasLocks(c.Action))
	var covered, newer []string
	for _, instance := range e.service.Instances {
		switch name := cmp.Or(instance.Instance, wire.Nameless); {
		case !accepts[slices.IndexFunc(d.stored, func(stored []byte) bool { return bytes.Equal(stored, instance.Operations) })]:
		case !restricted || instance.SinceVersion <= c.Version:
			covered = append(covered, name)
		default:
			newer = append(newer, name)
		}
	}
	if len(covered) > 0 {
		return covered
	}
	return newer
}
