package shard

import (
	"slices"
	"strconv"

	"github.com/assent-tx/assent/internal/core/txn"
	"github.com/assent-tx/assent/internal/protocol/reason"
)

// This file keeps the last places for open transactions from those who already have many. Near the limit, a user
// may have only as many as remain free, so the largest is rejected first, and each leaves some for the next.
//
// At first a user is one identity at one service, so that a flood affects neither the identity's other services nor
// the service's other clients. Closer to the limit, each identity and each service also counts as a whole.

const (
	// These fractions of MaxOpenTransactions are the free places at which the two rules start to apply.
	pairReserveDivisor  = 8
	totalReserveDivisor = 16

	// recountUs is how often the open transactions are counted while places are scarce.
	recountUs = 500_000
)

// user is an identity at a service. Either may be empty: without authentication, and before the first operation.
type user struct{ owner, service string }

// shares counts the open transactions at countedUs, and those accepted since. It is empty far from the limit.
type shares struct {
	byUser             map[user]int
	byOwner, byService map[string]int
	countedUs          int64
}

// newServices returns the services at which the work would add a transaction. For a new transaction without any,
// that is the empty one.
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
		c.byUser[user{owner, service}]++
		c.byService[service]++
	}
}

func (s *Shard) countShares() {
	c := shares{byUser: map[user]int{}, byOwner: map[string]int{}, byService: map[string]int{}, countedUs: s.now.MonoUs}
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
		c.byOwner[p.user.owner]++
		c.addAt(p.user.owner, []string{p.user.service})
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
	if max(free, 0) >= limit/pairReserveDivisor || w.run != nil && len(w.run.t.Branches) > 0 {
		return nil
	}
	if s.shares.byUser == nil {
		s.countShares()
	}
	totals := free < limit/totalReserveDivisor
	allowed := max(free, 1)
	for _, service := range w.newServices() {
		u := user{w.owner, service}
		if open := s.shares.byUser[u]; open >= allowed {
			return overShare(u, open)
		}
		if open := s.shares.byService[service]; totals && service != "" && open >= allowed {
			return overShare(user{service: service}, open)
		}
	}
	if open := s.shares.byOwner[w.owner]; totals && w.owner != "" && w.run == nil && open >= allowed {
		return overShare(user{owner: w.owner}, open)
	}
	return nil
}

func overShare(u user, open int) *reason.Error {
	whose := ""
	details := map[string]string{"cause": CauseShare}
	if u.owner != "" {
		whose += " of identity " + strconv.Quote(u.owner)
		details["identity"] = u.owner
	}
	if u.service != "" {
		whose += " at service " + strconv.Quote(u.service)
		details["service"] = u.service
	}
	err := reason.New(reason.Overloaded, "slow down, or raise --max-open-transactions",
		"%d transactions%s are open, and the remaining places are reserved for others", open, whose)
	err.Details = details
	err.RetryAfterMs = 500
	return err
}
