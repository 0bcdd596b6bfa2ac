package sessions

import (
	"slices"
	"strconv"

	"github.com/assent-tx/assent/internal/core/shard"
)

// This file checks that a branch's operations run in the order in which the client sent them, and that the commit's response
// has the results of the deferred ones in that order.

// checkOrder is called for each operation that a branch runs.
func (p *part) checkOrder(c *shard.Call, b *branch, m *payload) {
	if m.Position < b.position && !p.w.opt.Trusting {
		p.w.Fail("%s runs operation %d of %s after operation %d", p.name, m.Position, c.ID, b.position)
	}
	b.position = m.Position
}

// executesLater reports whether an immediate operation follows operation i at the same service.
func (u *user) executesLater(i int) bool {
	for j := i + 1; j < len(u.mops); j++ {
		if u.now[j] && u.where[j] == u.where[i] {
			return true
		}
	}
	return false
}

// checkDeferredResults checks the response that reports the commit of an interactive transaction.
func (u *user) checkDeferredResults(v *shard.View) {
	for at := range v.Branches {
		var want, got []string
		early := 0
		for i := u.own; i < len(u.mops); i++ {
			switch m := &u.mops[i]; {
			case u.now[i] || u.service(i) != v.Txn.Branches[at].Service:
			case m.Commutes:
				want = append(want, "null")
			default:
				want = append(want, strconv.FormatInt(m.Value, 10))
				if u.executesLater(i) {
					early++
				}
			}
		}
		for _, result := range v.Branches[at].Results {
			got = append(got, string(result))
		}
		if !u.lacksResults(v, at) && !slices.Equal(got, want) {
			u.w.Fail("the commit of %s has the results %s at %s, want %s", u.id, got, v.Txn.Branches[at].Service, want)
		}
		if early > 0 && len(got) > 0 {
			u.w.Hit(RanEarly)
		}
	}
}
