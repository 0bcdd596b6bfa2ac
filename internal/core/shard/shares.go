package shard

import (
	"slices"
	"strconv"

	"github.com/assent-tx/assent/internal/core/flow"
	"github.com/assent-tx/assent/internal/core/txn"
	"github.com/assent-tx/assent/internal/protocol/reason"
)

// This file applies the fair-share rule of package flow to the places for open transactions.
//
// At first a user is one identity at one service, so that a flood affects neither the identity's other services nor
// the service's other clients. Closer to the limit, each identity and each service also counts as a whole.

// recountUs is how often the open transactions are counted while places are scarce.
const recountUs = 500_000

// shares counts the open transactions at countedUs, and those accepted since. It is empty far from the limit.
type shares struct {
	byUser             map[flow.User]int64
	byOwner, byService map[string]int64
	countedUs          int64
}

// newServices returns the services at which the work would add a transaction. A new transaction that names no service
// counts under the empty name.
func (w *newWork) newServices() (services []string) {
	for _, l := range w.Lanes {
		if !w.run.uses(l) && !slices.Contains(services, l.Service) {
			services = append(services, l.Service)
		}
	}
	if len(services) == 0 && w.run == nil {
		return []string{""}
	}
	return services
}

func (c *shares) add(w *newWork) {
	if c.byUser == nil {
		return
	}
	if w.run == nil {
		c.byOwner[w.owner]++
	}
	c.addAt(w.owner, w.newServices())
}

func (c *shares) addAt(owner string, services []string) {
	for _, service := range services {
		c.byUser[flow.User{Owner: owner, Service: service}]++
		c.byService[service]++
	}
}

func (s *Shard) countShares() {
	c := shares{byUser: map[flow.User]int64{}, byOwner: map[string]int64{}, byService: map[string]int64{}}
	c.countedUs = s.now.MonoUs
	var services []string
	for _, r := range s.runs { // order does not matter: sums
		services = services[:0]
		for i := range r.t.Branches {
			if b := &r.t.Branches[i]; b.Act == nil || b.Act.Kind == txn.Undoable {
				services = append(services, b.Service)
			}
		}
		if len(services) == 0 {
			services = append(services, "")
		}
		slices.Sort(services)
		c.byOwner[r.t.Owner]++
		c.addAt(r.t.Owner, slices.Compact(services))
	}
	for _, p := range s.beginning { // order does not matter: sums
		c.byOwner[p.user.Owner]++
		c.addAt(p.user.Owner, []string{p.user.Service})
	}
	s.shares = c
}

// checkShares returns an error if places are scarce, and the work belongs to a user that has many.
func (s *Shard) checkShares(w *newWork) *reason.Error {
	limit := s.cfg.MaxOpenTransactions
	stored := s.st.Live() + len(s.unrecorded)
	free := min(limit-(stored-s.participants.awaited), MaxStored*limit-stored)
	if s.now.MonoUs >= s.shares.countedUs+recountUs {
		s.shares = shares{}
	}
	// A transaction with a branch has been judged already, and rejecting its steps would only keep it open longer.
	places := flow.Places(int64(limit), int64(free))
	if !places.Scarce() || w.run != nil && len(w.run.t.Branches) > 0 {
		return nil
	}
	if s.shares.byUser == nil {
		s.countShares()
	}
	totals := flow.Pool{Free: places.Free, Reserve: max(places.Reserve/2, 1)}
	for _, service := range w.newServices() {
		u := flow.User{Owner: w.owner, Service: service}
		if open := s.shares.byUser[u]; !places.Allows(open) {
			return s.overShare(u, open)
		}
		if open := s.shares.byService[service]; service != "" && !totals.Allows(open) {
			return s.overShare(flow.User{Service: service}, open)
		}
	}
	if open := s.shares.byOwner[w.owner]; w.owner != "" && w.run == nil && !totals.Allows(open) {
		return s.overShare(flow.User{Owner: w.owner}, open)
	}
	return nil
}

func (s *Shard) overShare(u flow.User, open int64) *reason.Error {
	whose := ""
	if u.Owner != "" {
		whose += " of identity " + strconv.Quote(u.Owner)
	}
	if u.Service != "" {
		whose += " at service " + strconv.Quote(u.Service)
	}
	return s.unlessDown(u.Service, flow.OpenShare.RejectFor(u, open, whose))
}
