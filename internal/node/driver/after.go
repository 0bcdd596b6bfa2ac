package driver

import (
	"context"
	"slices"

	"github.com/assent-tx/assent/internal/core/shard"
	"github.com/assent-tx/assent/internal/core/txn"
	"github.com/assent-tx/assent/internal/protocol/reason"
)

// An operation can depend only on earlier operations, but cycles are still possible: all prepared
// operations at one service form a single branch, which inherits the dependencies of each of them.

// comesAfter records that branch self depends on branch other. It appends other to after, the dependencies of self,
// unless other equals self or is already listed.
func comesAfter(after []uint32, self, other int) []uint32 {
	if self == other || slices.Contains(after, uint32(other)) {
		return after
	}
	return append(after, uint32(other))
}

// checkOrder rejects dependencies under which some branch could never start.
func checkOrder(branches []txn.Branch) *reason.Error {
	follows := func(i uint32) bool { return branches[i].Action != nil && branches[i].Action.Kind == txn.Retriable }
	t := txn.Txn{Branches: branches, StrictOrder: true}
	order := t.Dependencies()
	entered, left := make([]bool, len(branches)), make([]bool, len(branches))
	var visit func(i uint32) *reason.Error
	visit = func(i uint32) *reason.Error {
		switch {
		case left[i]:
			return nil
		case entered[i]:
			return reason.New(reason.InvalidOrder, `change "after": all prepared operations of a service are prepared together`,
				"an operation at service %q is part of a dependency cycle", branches[i].Service).About("operations")
		}
		entered[i] = true
		for j := range order.Needs(int(i)) {
			if follows(j) && !follows(i) {
				return reason.New(reason.InvalidOrder, `remove it from "after"`,
					"an operation at service %q runs before the commit, but waits for action %q of service %q, which runs after the commit",
					branches[i].Service, branches[j].Action.Name, branches[j].Service).About("operations")
			}
			if err := visit(j); err != nil {
				return err
			}
		}
		left[i] = true
		return nil
	}
	for i := range branches {
		if err := visit(uint32(i)); err != nil {
			return err
		}
	}
	return nil
}

func checkBeginOrder(c *txn.Begin) *reason.Error {
	if !slices.ContainsFunc(c.Branches, func(b txn.BeginBranch) bool { return len(b.After) > 0 }) {
		return nil
	}
	branches := make([]txn.Branch, len(c.Branches))
	for i, b := range c.Branches {
		branches[i] = txn.Branch{Service: b.Service, Action: b.Action, After: b.After}
	}
	return checkOrder(branches)
}

// checkStepOrder checks a step's dependencies together with those of the steps already enlisted. A cycle
// formed by two concurrent steps is not detected, and ends with the transaction's timeout.
func (d *Driver) checkStepOrder(ctx context.Context, c *txn.Enlist, keyed bool) *reason.Error {
	if !slices.ContainsFunc(c.Ops, func(op txn.EnlistOp) bool { return len(op.After) > 0 }) {
		return nil
	}
	var branches []txn.Branch
	nonOwner := false
	if err := d.home(c.ID).run(ctx, func(sh *shard.Shard) {
		if t := sh.State().Get(c.ID); t != nil {
			nonOwner = isNonOwner(ctx, t.Owner)
			for i := range t.Branches {
				b := &t.Branches[i]
				branches = append(branches, txn.Branch{Service: b.Service, Action: b.Action, After: slices.Clone(b.After)})
			}
		}
	}); err != nil {
		return asReason(err)
	}
	if nonOwner && !keyed {
		return nil // the shard rejects the step regardless of its dependencies
	}
	branchIndex := make([]int, len(c.Ops))
	for i, op := range c.Ops {
		service := c.Branches[op.Branch].Service
		at := slices.IndexFunc(branches, func(b txn.Branch) bool { return b.Service == service && b.Action == nil })
		if at < 0 || op.Action != nil {
			at = len(branches)
			branches = append(branches, txn.Branch{Service: service, Action: op.Action})
		}
		branchIndex[i] = at
		for _, j := range op.After {
			branches[at].After = comesAfter(branches[at].After, at, branchIndex[j])
		}
	}
	err := checkOrder(branches)
	if err != nil && nonOwner { // the message could reveal services and actions of other steps
		err.Message = "with this step, an operation of the transaction would wait for one that comes after it"
	}
	return err
}
