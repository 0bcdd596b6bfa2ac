package replog

import (
	"errors"
	"fmt"
	"maps"
	"time"

	"github.com/hashicorp/raft"
)

// changeTimeout limits the wait to enqueue a membership change in the Raft library.
const changeTimeout = 2 * time.Second

// electionSlack is added to the Raft timeouts at startup, so that campaignNow can subtract it from the heartbeat timeout
// again. A shortened timeout makes the Raft library check immediately whether to start an election.
const electionSlack = time.Nanosecond

// campaignIfAlone starts an election immediately if this node is the only voter, since no other node could lead.
func (g *group) campaignIfAlone() {
	if voters := g.voters(); len(voters) == 1 && voters[0] == g.log.id.member() {
		g.campaignNow()
	}
}

// campaignNow makes this voter start an election now, unless it has a leader. campaignNow shortens the heartbeat
// timeout slightly, which makes the Raft library check immediately whether the timeout has expired. Forcing an election
// with a TimeoutNow message would depose a leader that was elected in the meantime, and leave that leader's pending
// appends with an unknown outcome.
func (g *group) campaignNow() {
	if err := g.reload(func(rc *raft.ReloadableConfig) { rc.HeartbeatTimeout -= electionSlack }); err != nil {
		g.log.cfg.Logger.Error("failed to start an election", "shard", g.shard, "error", err)
	}
}

// Leader implements Group.
func (g *group) Leader() string {
	_, id := g.raft.LeaderWithID()
	return string(id)
}

// Members implements Group.
func (g *group) Members() []Replica {
	f := g.raft.GetConfiguration()
	if f.Error() != nil {
		return nil // unreachable: GetConfiguration only reads the configuration from memory
	}
	var members []Replica
	for _, s := range f.Configuration().Servers {
		members = append(members, Replica{Member: string(s.ID), Voter: s.Suffrage == raft.Voter})
	}
	return members
}

// AddLearner implements Group.
func (g *group) AddLearner(member string) error {
	return g.awaitChange(g.raft.AddNonvoter(raft.ServerID(member), raft.ServerAddress(member), 0, changeTimeout))
}

// Promote implements Group.
func (g *group) Promote(member string) error {
	return g.awaitChange(g.raft.AddVoter(raft.ServerID(member), raft.ServerAddress(member), 0, changeTimeout))
}

// Demote implements Group.
func (g *group) Demote(member string) error {
	return g.awaitChange(g.raft.DemoteVoter(raft.ServerID(member), 0, changeTimeout))
}

// Remove implements Group.
func (g *group) Remove(member string) error {
	return g.awaitChange(g.raft.RemoveServer(raft.ServerID(member), 0, changeTimeout))
}

// Transfer implements Group.
func (g *group) Transfer(to string) error {
	g.transferMu.Lock()
	defer g.transferMu.Unlock()
	if time.Since(g.transferFailedAt[to]) < resendTimeout {
		return fmt.Errorf("shard %d: %w: a recent transfer to %s failed", g.shard, ErrNotTaken, to)
	}
	if err := g.log.failure(); err != nil {
		return fmt.Errorf("shard %d: %w: %w", g.shard, ErrNotAppended, err)
	}
	err := g.await(g.raft.LeadershipTransferToServer(raft.ServerID(to), raft.ServerAddress(to)))
	switch {
	case err == nil:
		return nil
	case errors.Is(err, raft.ErrNotLeader):
		return fmt.Errorf("shard %d: %w: %w", g.shard, ErrNotAppended, err)
	}
	maps.DeleteFunc(g.transferFailedAt, func(_ string, at time.Time) bool { return time.Since(at) >= resendTimeout })
	g.transferFailedAt[to] = time.Now()
	return fmt.Errorf("shard %d: %w: %w", g.shard, ErrNotTaken, err)
}

// await waits until f resolves or the log fails. A failure of the log may stop the Raft library, which then never
// resolves a queued future.
func (g *group) await(f raft.Future) error {
	resolved := make(chan error, 1)
	go func() { resolved <- f.Error() }()
	select {
	case err := <-resolved:
		return err
	case <-g.log.failed:
		return g.log.failure()
	}
}

func (g *group) awaitChange(f raft.Future) error {
	err := g.await(f)
	switch {
	case err == nil:
		return nil
	case errors.Is(err, raft.ErrNotLeader), errors.Is(err, raft.ErrEnqueueTimeout), errors.Is(err, raft.ErrLeadershipTransferInProgress):
		return fmt.Errorf("shard %d: %w: %w", g.shard, ErrNotAppended, err)
	default:
		return fmt.Errorf("shard %d: %w: %w", g.shard, ErrUnknown, err)
	}
}
