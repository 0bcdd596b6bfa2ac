package sim

import (
	"flag"
	"math"

	"github.com/assent-tx/assent/internal/core/txn"
)

var growFlag = flag.Bool("grow", false, "let every seed grow its cluster, in the simulators that can")

// growSeedInterval is the distance between two seeds that grow. Like twinSeedInterval, it is a prime by which no simulator
// chooses its faults.
const growSeedInterval = 11

// Grew is reached once in each run whose cluster has grown.
const Grew Situation = "the cluster grew"

// Grows reports whether a seed starts with one shard, and tries to grow at a random step.
func Grows(seed uint64) bool { return *growFlag || seed%growSeedInterval == 2 }

// GrowTo returns a GROW that the state would accept now.
func GrowTo(s *txn.State, shards uint32, voters ...string) txn.Grow {
	return txn.Grow{Shards: shards, Voters: voters, MembersVersion: s.MembersVersion(), MaxCopyBytes: math.MaxUint64}
}

// GrownShards draws the number of shards after a growth. It is usually small, which makes conflicts likely and runs quick.
func (d Dice) GrownShards() uint32 {
	if d.Chance(3) {
		return txn.MaxGrownShards
	}
	return 2 + d.Uint32N(4)
}

// LoadSeed returns the first state of a shard after a growth, as a restarted node would load it.
func (w *World) LoadSeed(seeds *txn.Seeds, shard uint32) *txn.State {
	s, err := txn.Restore(shard, seeds.Shards, Encode(seeds.States[shard]))
	if err != nil {
		w.Fail("the seed of shard %d: %v", shard, err)
	}
	return s
}
