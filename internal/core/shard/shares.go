package shard

import (
	"slices"
	"strconv"

	"github.com/assent-tx/assent/internal/core/flow"
	"github.com/assent-tx/assent/internal/core/txn"
	"github.com/assent-tx/assent/internal/protocol/reason"
)

// This file shares the limit on open transactions fairly among users, by the rule of flow.Pool.
//
// Near the limit, each pair of a client identity and a service is one user. A client that floods one service then
// affects neither its own work at other services nor that service's other clients. Still closer to the limit, the rule
// also applies to the total of each identity, and to the total of each service.

// recountUs is how often the open transactions are recounted while their number is near the limit.
const recountUs = 500_000

// shares counts open transactions by owner, by service, and by the pair of both (a user). It includes the transactions
// that were open at countedUs and all that were accepted since. It is empty while the shard is far below its limit.
type shares struct {
	byUser             map[flow.User]int64
	byOwner, byService map[string]int64
	countedUs          int64
}

// newServices returns the services whose count of open transactions rises if the work is accepted. A new transaction
// that names no service counts under the empty name.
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
			if b := &r.t.Branches[i]; b.Action == nil || b.Action.Kind == txn.Undoable {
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

// checkShares returns an error if the shard is near its limit on open transactions, and the work's owner or service
// already has its fair share of them.
func (s *Shard) checkShares(w *newWork) *reason.Error {
	limit := s.cfg.MaxOpenTransactions
	stored := s.st.Live() + len(s.unrecorded)
	free := min(limit-(stored-s.participants.awaited), MaxStored*limit-stored)
	if s.now.MonoUs >= s.shares.countedUs+recountUs {
		s.shares = shares{}
	}
	// A transaction that has a branch passed this check earlier. Rejecting its later steps would only keep it open
	// longer.
	places := flow.NewPool(int64(limit), int64(free))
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
