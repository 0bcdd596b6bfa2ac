package main

import (
	"cmp"
	"fmt"
	"math"
	"slices"

	"github.com/assent-tx/assent/internal/core/salvage"
	"github.com/assent-tx/assent/internal/core/txn"
	"github.com/assent-tx/assent/internal/node/replog"
)

// This file salvages a cluster that stopped while it grew. Its survivors may be on both sides of GROW. If GROW is known to
// be committed, the backup has all shards, and those that no survivor has stored are derived from a log with GROW.
// Otherwise GROW stays in the tail, where it has no effect, and the backup has one shard.

// foundedWith returns the number of shards that a directory's cluster had before any growth.
func foundedWith(id replog.Identity) uint32 {
	if id.GrownTo > 0 {
		return 1
	}
	return id.Shards
}

// salvageFirstShard returns shard 0, whose state has the backup's number of shards.
func salvageFirstShard(survivors []survivor) (salvagedShard, error) {
	s, err := salvageShard(survivors, 0, 0)
	witness := slices.IndexFunc(survivors, func(s survivor) bool { return s.Identity().GrownTo > 0 })
	if err != nil || witness < 0 || s.State.Grown() {
		return s, err
	}
	// A directory records a growth only after GROW is committed.
	whole, err := s.from.replayFirstShard()
	if err != nil {
		return s, err
	}
	if !whole.State.Grown() {
		return s, fmt.Errorf("%s shows that the cluster has grown, but shard 0 ends before that in these directories: "+
			"add the directories of other nodes with --data, or restore the latest ordinary backup", survivors[witness].dir)
	}
	return salvageShard(survivors, 0, whole.State.Cut().Index)
}

// replayFirstShard applies the survivor's whole log of shard 0, including the entries that may not be committed.
func (s survivor) replayFirstShard() (salvage.Shard, error) {
	log, err := s.Group(0)
	if err != nil {
		return salvage.Shard{}, err
	}
	return s.split(log, 0, math.MaxUint64)
}

// seedShards returns all shards as they were at the cut, or nil if no survivor can replay GROW. It prefers a survivor that has
// not diverged.
func seedShards(survivors []survivor, cut txn.Cut) (shards []salvagedShard, _ error) {
	for _, node := range survivors {
		whole, err := node.replayFirstShard()
		if err != nil {
			return nil, err
		}
		seeds := whole.State.TakeSeeds()
		if seeds == nil || seeds.Index != cut.Index || seeds.Term != cut.Term { // another GROW was never committed
			continue
		}
		if node.hasDiverged(0) {
			whole.Diverged = cmp.Or(whole.Diverged, txn.ErrDiverged)
		}
		voters := slices.DeleteFunc(seeds.Voters, func(voter string) bool {
			return !slices.ContainsFunc(survivors, func(s survivor) bool { return s.member == voter })
		})
		shards = nil
		for _, seed := range seeds.States {
			st, err := seed.State()
			if err != nil {
				return nil, fmt.Errorf("%s: %w", node.dir, err)
			}
			shard := salvage.Shard{State: st, LastMs: st.NowMs(), KnowsIdentities: st.KnowsIdentities(), Diverged: whole.Diverged}
			shards = append(shards, salvagedShard{shard, node, slices.Clone(voters)})
		}
		if whole.Diverged == nil {
			break
		}
	}
	return shards, nil
}

// seedMissingShards replaces the shards of a grown cluster that no survivor has stored with their seeds, if it can.
func seedMissingShards(shards []salvagedShard, survivors []survivor) error {
	cut, missing := shards[0].State.Cut(), func(s salvagedShard) bool { return s.LastMs == 0 }
	if cut.Index == 0 || !slices.ContainsFunc(shards, missing) {
		return nil
	}
	seeds, err := seedShards(survivors, cut)
	for i, seed := range seeds {
		if missing(shards[i]) {
			shards[i] = seed
		}
	}
	return err
}
