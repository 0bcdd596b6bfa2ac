package cluster

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/assent-tx/assent/internal/core/txn"
	"github.com/assent-tx/assent/internal/node/cluster/placement"
	"github.com/assent-tx/assent/internal/protocol/reason"
	"github.com/assent-tx/assent/internal/protocol/wire"
	"github.com/assent-tx/assent/internal/protocol/zone"
)

// The balancer runs on the leader of shard 0. It periodically examines the whole cluster, and executes the steps that
// package placement proposes. Each step is a single change, which the Raft group of a shard carries out safely. If the
// leader of shard 0 dies midway, the next leader continues from the state that it observes.

// caughtUpEntries is how many entries a replica may lag and still count as caught up.
const caughtUpEntries = 256

func (c *Cluster) balance() {
	r := c.running.Load()
	tick := time.NewTicker(c.cfg.BalanceEvery)
	defer tick.Stop()
	waits := copyWaits{}
	for {
		select {
		case <-tick.C:
		case <-c.ctx.Done():
			return
		}
		if c.closing.Load() || !r.driver.Shard(0).Leading {
			continue
		}
		v, behind, ok := c.view(r)
		if !ok {
			continue
		}
		for _, s := range placement.Next(v) {
			if behind[changes(s)] {
				continue
			}
			if leaving := departing(v, s); leaving != "" && c.awaitsCopy(r, leaving, waits) {
				if s = whileCopying(v, s.(placement.Remove)); s == nil {
					continue
				}
			}
			if err := c.step(s); err != nil {
				c.log.Debug("a balancing step failed", "step", fmt.Sprintf("%+v", s), "error", err)
			}
		}
		c.dropDepartedMembers(r, v)
	}
}

// departing returns the id of a member that is leaving the cluster, if step s removes one of that member's replicas.
// Otherwise it returns "".
func departing(v placement.View, s placement.Step) string {
	remove, ok := s.(placement.Remove)
	if ok && slices.ContainsFunc(v.Members, func(m placement.Member) bool { return m.ID == remove.Member && m.Gone }) {
		return remove.Member
	}
	return ""
}

// whileCopying returns a substitute for the removal of a leaving member's replica, which must wait until other nodes
// have copied that member's transaction history. If the member is one of an even number of voters, the substitute
// demotes it to a learner. Otherwise whileCopying returns nil. The copy can take long, and an even number of voters
// would meanwhile need a larger quorum, and might have half of its voters in one zone.
func whileCopying(v placement.View, remove placement.Remove) placement.Step {
	if voters := v.Shards[remove.Shard].Voters; len(voters)%2 == 0 && slices.Contains(voters, remove.Member) {
		return placement.Demote(remove)
	}
	return nil
}

// changes identifies the shard whose Raft membership step s changes. It returns the shard's number plus 1, so that 0
// can stand for a step that changes no membership.
func changes(s placement.Step) uint32 {
	switch s := s.(type) {
	case placement.AddLearner:
		return s.Shard + 1
	case placement.Promote:
		return s.Shard + 1
	case placement.Demote:
		return s.Shard + 1
	case placement.Remove:
		return s.Shard + 1
	}
	return 0
}

// view returns the cluster state for package placement. ok is false while status information is missing, or any shard has
// no leader. A growth relies on that; see grow.go.
//
// behind marks the shards in which a live voter has not learned the current membership yet. Its key is the shard's
// number plus 1, as the function changes returns it. A marked shard must get no further membership change. The Raft
// library votes only for candidates that are voters in the local configuration. So a voter that missed two changes
// might refuse every candidate, even when a quorum needs its vote.
func (c *Cluster) view(r *running) (v placement.View, behind map[uint32]bool, ok bool) {
	behind = map[uint32]bool{}
	members := c.members(r)
	v = placement.View{Replicas: c.replicas(r), Registry: 0}
	statuses := map[string]status{c.self.Member: c.ownStatus(r)}
	preferred := c.preferredLeaders(members)
	for _, m := range members {
		s, up := c.statusOf(m.ID)
		if m.ID == c.self.Member {
			s, up = statuses[m.ID], true
		} else if up {
			statuses[m.ID] = s
		}
		v.Members = append(v.Members, placement.Member{
			ID: m.ID, Up: up && !c.dead(m.ID), Draining: m.Draining || s.Closing || s.LowSpace, Gone: m.Leaving,
			Zone: zone.Key(c.zoneOf(m)), FormerZone: zone.Key(s.FormerZone), Preferred: preferred[m.ID],
		})
	}
	known := func(id string) bool {
		return slices.ContainsFunc(v.Members, func(m placement.Member) bool { return m.ID == id })
	}
	for i := range r.driver.Shards() {
		leader := c.leader(i)
		s := placement.Shard{ID: i, Leader: leader, Want: r.driver.Placement(i)}
		if !known(leader) {
			return v, behind, false
		}
		st := statuses[leader]
		at := slices.IndexFunc(st.Shards, func(o shardStatus) bool { return o.Shard == i && o.Leading })
		if at < 0 {
			return v, behind, false
		}
		for _, m := range st.Shards[at].Members {
			// This replica's member has not registered its address yet, so the view is incomplete. The member cannot
			// have been removed, because a member stays in the member table while it has a replica.
			if !known(m.Member) {
				return v, behind, false
			}
			if m.Voter {
				s.Voters = append(s.Voters, m.Member)
			} else {
				s.Learners = append(s.Learners, m.Member)
			}
			there, up := statuses[m.Member]
			o := slices.IndexFunc(there.Shards, func(o shardStatus) bool { return o.Shard == i })
			// A learner that counts as caught up may be promoted, and a voter may be chosen to lead. So a replica that
			// has diverged never counts, and neither does a voter that must not lead.
			excluded := there.shard(i).SetAside || m.Voter && c.isBarred(r, m.Member, i)
			if o >= 0 && !excluded && there.Shards[o].Applied+caughtUpEntries >= st.Shards[at].Last {
				s.CaughtUp = append(s.CaughtUp, m.Member)
			}
			if o >= 0 && there.Shards[o].Unfit || c.impaired(m.Member) {
				s.Unfit = append(s.Unfit, m.Member)
			}
			if up && m.Voter && (o < 0 || !slices.Equal(there.Shards[o].Members, st.Shards[at].Members)) {
				behind[i+1] = true
			}
		}
		slices.Sort(s.Voters)
		slices.Sort(s.Learners)
		v.Shards = append(v.Shards, s)
	}
	return v, behind, true
}

func (c *Cluster) step(s placement.Step) error {
	ctx, cancel := context.WithTimeout(c.ctx, 5*time.Second)
	defer cancel()
	var err error
	switch s := s.(type) {
	case placement.Place:
		if err = c.registerAbsent(ctx, s.Voters); err == nil {
			_, err = placeCall.at(ctx, c, 0, placementRequest{s.Shard, s.Voters})
		}
	case placement.AddLearner:
		err = c.change(ctx, change{s.Shard, "learn", s.Member})
	case placement.Promote:
		err = c.change(ctx, change{s.Shard, "promote", s.Member})
	case placement.Demote:
		err = c.change(ctx, change{s.Shard, "demote", s.Member})
	case placement.Remove:
		err = c.change(ctx, change{s.Shard, "remove", s.Member})
	case placement.Transfer:
		err = c.change(ctx, change{s.Shard, "transfer", s.To})
	}
	if err == nil {
		c.log.Info("balancing", "step", fmt.Sprintf("%T%+v", s, s))
	}
	return err
}

// registerAbsent adds those voters to the member table that have not registered themselves, such as a founder that stopped
// right after the cluster had formed. A placement that names a member outside the table is rejected.
func (c *Cluster) registerAbsent(ctx context.Context, voters []string) error {
	c.table.Lock()
	defer c.table.Unlock()
	r := c.running.Load()
	table, _ := r.driver.Members()
	for _, m := range c.withReplicas(r, table) {
		if slices.Contains(table, m) || !slices.Contains(voters, m.ID) {
			continue
		}
		if _, err := c.putMember(ctx, r.driver, txn.Member{ID: m.ID, Name: m.Name, Peer: m.Peer}, 0); err != nil {
			return err
		}
	}
	return nil
}

func (c *Cluster) change(ctx context.Context, q change) error {
	_, err := changeCall.at(ctx, c, q.Shard, q)
	return err
}

// dropDepartedMembers deletes leaving members from the table once they have no replicas, actual or planned.
func (c *Cluster) dropDepartedMembers(r *running, v placement.View) {
	members, _ := r.driver.Members()
	for _, m := range members {
		if !m.Leaving || slices.ContainsFunc(v.Shards, func(s placement.Shard) bool {
			return slices.Contains(s.Voters, m.ID) || slices.Contains(s.Learners, m.ID) || slices.Contains(s.Want, m.ID)
		}) {
			continue
		}
		ctx, cancel := context.WithTimeout(c.ctx, 2*time.Second)
		if _, err := dropMemberCall.at(ctx, c, 0, m.ID); err != nil {
			c.log.Debug("failed to remove a member", "member", m.ID, "error", err)
		} else {
			c.log.Info("removed from the cluster", "member", m.ID)
		}
		cancel()
	}
}

// find returns the member with the given name or id.
func (c *Cluster) find(name string) (*txn.Member, error) {
	r := c.running.Load()
	if r == nil {
		return nil, notStarted()
	}
	for _, m := range c.members(r) {
		if m.ID == name || m.Name == name {
			found := *m
			return &found, nil
		}
	}
	return nil, reason.New(reason.UnknownMember, "see assent cluster status; a node that is no longer listed there has been removed",
		"the cluster has no node %q", name)
}

// setMemberFlags changes a member's draining or leaving state.
func (c *Cluster) setMemberFlags(ctx context.Context, name string, q memberFlags) (wire.Cluster, error) {
	m, err := c.find(name)
	if err != nil {
		return wire.Cluster{}, err
	}
	q.Member = m.ID
	if _, err := memberFlagsCall.at(ctx, c, 0, q); err != nil {
		return wire.Cluster{}, err
	}
	out, err := c.Cluster(ctx)
	for i := range out.Members { // show the change even if the local member table does not have it yet
		if v := &out.Members[i]; v.ID == m.ID {
			applyFlags(v, &q)
		}
	}
	return out, err
}

// applyFlags updates v to reflect the change q.
func applyFlags(v *wire.Member, q *memberFlags) {
	if q.Draining != nil {
		v.Draining = *q.Draining
	}
	if q.Leaving != nil && *q.Leaving != v.Leaving {
		v.Leaving, v.RemovalObstacle, v.RemovalWaitsFor = *q.Leaving, "", nil
	}
}

// DrainMember moves leaders off a member and stops placing new replicas there. If draining is false, it
// cancels the drain, and also any removal still in progress. A drain usually precedes a stop, so its result has a
// warning if a quorum needs the member.
func (c *Cluster) DrainMember(ctx context.Context, name string, draining bool) (wire.Cluster, error) {
	if !draining {
		return c.setMemberFlags(ctx, name, memberFlags{Draining: new(false), Leaving: new(false)})
	}
	out, err := c.setMemberFlags(ctx, name, memberFlags{Draining: new(true)})
	for _, m := range out.Members {
		if m.ID == name || m.Name == name {
			out.Warning = out.StopWarning(m.ID)
		}
	}
	return out, err
}

// RemoveMember starts moving a member's replicas to other members. Afterwards, the member is deleted from
// the table.
func (c *Cluster) RemoveMember(ctx context.Context, name string) (wire.Cluster, error) {
	return c.setMemberFlags(ctx, name, memberFlags{Leaving: new(true)})
}

// TransferShard transfers leadership of a shard to the voter to, or to any other voter if to is empty. It
// returns once this node learns of the new leader, or after waiting for transferWait. The result has a warning if
// the balancer will undo the transfer.
func (c *Cluster) TransferShard(ctx context.Context, shard uint32, to string) (wire.Cluster, error) {
	r := c.running.Load()
	if r == nil {
		return wire.Cluster{}, notStarted()
	}
	if shard >= r.driver.Shards() {
		return wire.Cluster{}, reason.New(reason.InvalidField, "", "there is no shard %d", shard)
	}
	if to != "" {
		m, err := c.find(to)
		if err != nil {
			return wire.Cluster{}, err
		}
		to = m.ID
	}
	v, _, complete := c.view(r) // take the view now, because statuses are incomplete just after a transfer
	if err := c.transfer(ctx, r, shard, to); err != nil {
		return wire.Cluster{}, err
	}
	out, err := c.Cluster(ctx)
	if err != nil {
		return out, err
	}
	if !complete {
		v, _, complete = c.view(r)
	}
	if complete {
		out.Warning = transferWarning(v, shard, cmp.Or(to, out.Shards[shard].Leader))
	}
	return out, nil
}

func (c *Cluster) transfer(ctx context.Context, r *running, shard uint32, to string) error {
	before := c.leader(shard)
	if to != "" && before == to {
		if c.confirmsLeadership(ctx, shard, to) {
			return nil
		}
		before = ""
	}
	_, term := c.reportedLeaderAndTerm(shard)
	term = max(term, r.driver.Shard(shard).Term)
	if err := c.change(ctx, change{shard, "transfer", to}); err != nil {
		var rejection *reason.Error
		if errors.As(err, &rejection) && rejection.Code != reason.Internal {
			return rejection
		}
		return reason.New(reason.NotReady, "see assent cluster status: the node must be up and a voter of the shard",
			"leadership of shard %d was not transferred: %v", shard, err)
	}
	c.auditTransfer(ctx, shard, term, to)
	timeout := time.NewTimer(transferWait)
	defer timeout.Stop()
	for {
		changed := c.changes()
		now := c.reportedLeader(shard)
		if r.driver.Shard(shard).Leading {
			now = c.self.Member
		}
		if now != "" && now != before && (to == "" || now == to) {
			return nil
		}
		select {
		case <-changed:
		case <-time.After(20 * time.Millisecond): // poll, since this node may itself be the new leader
		case <-timeout.C:
			return nil
		case <-ctx.Done():
			return nil
		}
	}
}

// confirmsLeadership asks a member whether it still leads a shard. This node's own view may predate the member's crash
// or restart. The request is a transfer to the member itself, which only a leader accepts, and which changes nothing.
func (c *Cluster) confirmsLeadership(ctx context.Context, shard uint32, member string) bool {
	if member == c.self.Member {
		return c.running.Load().driver.Shard(shard).Leading
	}
	_, err := changeCall.forward(ctx, c, member, shard, change{shard, "transfer", member})
	return err == nil
}

// transferWait is how long TransferShard waits to learn of the new leader.
const transferWait = 2 * time.Second
