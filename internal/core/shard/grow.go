package shard

import (
	"fmt"

	"github.com/assent-tx/assent/internal/core/txn"
)

// A cluster of one shard can grow to several; see txn/grow.go. Config.Shards never changes, so the node must then restart.
// Around that restart, shard 0 may follow a log whose number of shards differs from its own, but it never leads one:
//
//	Config.Shards   the state's shards
//	1               N                    outgrown: the replica only follows until its node restarts
//	N, and Grown    1                    the replica replays the entries before GROW

// Grow splits the cluster's only shard. The leader responds when it applies the record, and then steps down. The record's
// By and Reason are taken from the caller.
type Grow struct {
	Token Token
	txn.Grow
}

// FollowWatermark reports the highest txn.State.Watermark of all shards of a grown cluster. The leader raises its own
// watermark with its next periodic FORGET; see txn/grow_watermark.go.
type FollowWatermark struct{ Ms uint64 }

func (*Grow) event()            {}
func (*FollowWatermark) event() {}

// Outgrown reports whether the cluster has grown beyond Config.Shards.
func (s *Shard) Outgrown() bool { return s.st.Shards() > s.cfg.Shards }

func (s *Shard) grow(ev *Grow) {
	if s.st.Grown() && s.st.Shards() == ev.Shards { // a growth is permanent, so even a follower may confirm it
		s.reply(Reply{Token: ev.Token})
		return
	}
	if !s.admit(ev.Token) {
		return
	}
	c := ev.Grow
	c.By, c.Reason = s.caller.Name, s.caller.Reason
	if err := s.st.CheckGrow(c); err != nil {
		s.reject(ev.Token, err)
		return
	}
	// GROW shares its entry with no other request, because the leader cannot act on that entry's other effects.
	s.sealIfUsed()
	s.proposeMember(ev.Token, txn.AppendGrow(nil, c))
	s.sealIfUsed()
}

func (s *Shard) sealIfUsed() {
	if s.proposals.open.commands > 0 {
		s.seal()
	}
}

// stepDownOutgrown ends any leadership of an outgrown replica. If the leader has proposed the entry that was just applied,
// that entry is the GROW, and its request succeeds.
func (s *Shard) stepDownOutgrown() {
	if s.proposals.applyingOwn {
		s.memberDone(&txn.Effect{Kind: txn.EffectGrown})
	}
	s.stepDown()
}

// mayCrossGrowth reports whether the shard's log may start with one shard.
func (c *Config) mayCrossGrowth() bool { return c.Shard == 0 && (c.Shards == 1 || c.Grown) }

func (c *Config) emptyState() *txn.State {
	if c.mayCrossGrowth() {
		return txn.New(0, 1)
	}
	return txn.New(c.Shard, c.Shards)
}

func (c *Config) loadState(source txn.Source) (*txn.State, error) {
	if !c.mayCrossGrowth() {
		return txn.RestoreFrom(c.Shard, c.Shards, source)
	}
	st, err := txn.RestoreAcrossGrowth(source)
	if err != nil {
		return nil, err
	}
	return st, c.checkShards(st, false)
}

// checkShards returns an error if a node with several shards has the log of a cluster that did not grow to that number.
// A replica that is about to lead has applied all committed entries, so it can no longer be short of the GROW.
func (c *Config) checkShards(st *txn.State, leads bool) error {
	if c.Shards == 1 || st.Shards() == c.Shards || st.Shards() == 1 && !leads {
		return nil
	}
	return fmt.Errorf("%w: log of shard 0 of %d read as shard 0 of %d", txn.ErrFormat, st.Shards(), c.Shards)
}
