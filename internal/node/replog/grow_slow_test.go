//go:build integration

package replog

import (
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// Power fails before each write of a growth and of the start after it. One copy of the disk loses all unsynced data, and
// another a random half.
func TestGrowthSurvivesPowerLossAtEveryWrite(t *testing.T) {
	disk := vfs.NewCrashableMem()
	hooked := &hookFS{FS: disk, before: func() {}}
	l, seeds := atTheCut(t, hooked)
	mustPropose(t, l.Group(0), "after")
	var crashes []*vfs.MemFS
	rng := rand.New(rand.NewPCG(1, 2))
	hooked.mu.Lock()
	hooked.before = func() {
		crashes = append(crashes, disk.CrashClone(vfs.CrashCloneCfg{}), disk.CrashClone(vfs.CrashCloneCfg{UnsyncedDataPercent: 50, RNG: rng}))
	}
	hooked.mu.Unlock()
	grow(t, l, seeds)
	cfg, _ := configOn(hooked, grownShards)
	closeLog(t, open(t, cfg))

	stages := map[string]int{}
	for _, crashed := range crashes {
		stages[resumeGrowth(t, crashed, seeds)]++
		cfg, machines := configOn(crashed, grownShards)
		l := open(t, cfg)
		for shard, want := range [][]string{{"seed 0", "after"}, {"seed 1"}, {"seed 2"}} {
			term := lead(t, l.Group(uint32(shard))).Term
			if got := machines[shard].waitFor(t, len(want)); !slices.Equal(got, want) || term <= seeds.Term {
				t.Errorf("shard %d has %q in term %d, want %q after term %d", shard, got, term, want, seeds.Term)
			}
		}
		if first := l.Group(0).Stats().FirstIndex; first == 0 || first > seeds.Index {
			t.Errorf("the log begins at entry %d, and lacks the split at %d", first, seeds.Index)
		}
		closeLog(t, l)
	}
	if len(stages) != 3 {
		t.Errorf("crashes by stage = %v, want all three stages", stages)
	}
}
