package txn

import "slices"

// An OPEN may carry its transaction's first step, which adds the own branches that the client has named at its begin. The
// step is a field of the OPEN rather than an ENLIST beside it, so that the two are accepted or rejected together: a
// rejected step leaves no open transaction, and a skipped OPEN enlists nothing.

// FirstStep is the number of the step that an OPEN carries.
const FirstStep = 1

// openTail returns the tagged fields of an OPEN without a check.
func openTail(c *Open) tail {
	if c.Step == nil {
		return nil
	}
	return tail{{tagOpenStep, AppendEnlist(nil, c.Step)}}
}

// openWithStep reads an OPEN without a check, and the step that it may carry.
func (r *reader) openWithStep(intern func(string) string) *Open {
	c := r.open()
	r.field(tagOpenStep, func() {
		if kind(r.byte()) != kindEnlistOwn {
			r.fail("a first step without own branches")
			return
		}
		c.Step = r.enlistActions(kindEnlistOwn, intern)
		if r.err == nil && (c.Step.ID != c.ID || c.Step.Step != FirstStep || !c.Step.onlyOwnBranches()) {
			r.fail("a first step that does not name the own branches of its transaction")
		}
	})
	return c
}

func (c *Enlist) onlyOwnBranches() bool {
	return !c.hasActions() && !slices.ContainsFunc(c.Branches, func(b EnlistBranch) bool { return !b.Own })
}
