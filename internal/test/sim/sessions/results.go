package sessions

import (
	"slices"

	"github.com/assent-tx/assent/internal/core/shard"
	"github.com/assent-tx/assent/internal/test/sim"
)

// repeatResults adds the results to a repeated vote. The first participant cannot read those of a prepared branch, like
// another instance of a PostgreSQL agent.
func (p *part) repeatResults(c *shard.Call, row sim.Outcome, d *shard.CallDone) {
	if d.ResultsPending = row == sim.Prepared && p == p.w.parts[0] && !c.Own; d.ResultsPending {
		p.asked[c.ID] = true
		return
	}
	d.Results = p.results[c.ID]
}

// lacksResults reports whether the response to a commit says that it lacks a branch's results. All results here are small,
// so the cause must be a request after the commit, which may have failed, or an operator's settlement.
func (u *user) lacksResults(v *shard.View, at int) bool {
	b := &v.Txn.Branches[at]
	asked := slices.ContainsFunc(u.w.parts, func(p *part) bool { return p.name == b.Service && p.asked[u.id] })
	if v.Branches[at].LacksResults && !asked && b.Settled == nil {
		u.w.Fail("the commit of %s lacks the results at %s", u.id, b.Service)
	}
	return v.Branches[at].LacksResults
}
