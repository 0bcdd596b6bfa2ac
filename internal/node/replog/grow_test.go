package replog

import (
	"encoding/binary"
	"errors"
	"fmt"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/assent-tx/assent/internal/test/support/testkit"
)

const grownShards = 3

func configOn(disk vfs.FS, shards uint32) (cfg Config, machines []*recorder) {
	cfg = config("data")
	cfg.FS, cfg.MemTableBytes = disk, 256<<10
	for i := range shards {
		machines = append(machines, newRecorder())
		cfg.Machines = append(cfg.Machines, machines[i])
	}
	return cfg, machines
}

// atTheCut returns a log of one shard whose last entry splits it. The seed of shard k is the single item "seed k".
func atTheCut(t *testing.T, disk vfs.FS) (*Log, *Seeds) {
	t.Helper()
	cfg, _ := configOn(disk, 1)
	l := open(t, cfg)
	term := lead(t, l.Group(0)).Term
	mustPropose(t, l.Group(0), "before")
	testkit.NoError(t, l.PrepareRestart())
	mustPropose(t, l.Group(0), "grow")
	seeds := &Seeds{Index: l.Group(0).Stats().LastIndex, Term: term, Voters: l.Voters(0)}
	for shard := range grownShards {
		item := fmt.Sprint("seed ", shard)
		seeds.States = append(seeds.States, func(put func([]byte) error) error {
			return put(append(binary.LittleEndian.AppendUint32(nil, uint32(len(item))), item...))
		})
	}
	return l, seeds
}

func grow(t *testing.T, l *Log, seeds *Seeds) {
	t.Helper()
	testkit.NoError(t, l.BeginGrowth(grownShards, seeds))
	testkit.NoError(t, l.FinishGrowth(grownShards, seeds))
}

// resumeGrowth does what a node does after a crash, and returns how far the growth had come.
func resumeGrowth(t *testing.T, disk vfs.FS, seeds *Seeds) (stage string) {
	t.Helper()
	if testkit.Value(loadIdentity(disk, "data", "n1"))(t).Shards == grownShards {
		return "converted"
	}
	cfg, machines := configOn(disk, 1)
	l := open(t, cfg)
	if machines[0].waitFor(t, 2)[1] == "grow" {
		grow(t, l, seeds)
		return "replays the split"
	}
	grow(t, l, nil)
	return "has the seed of shard 0"
}

func TestGrownDirectoryNoticesLostFiles(t *testing.T) {
	for name, damage := range map[string]func(vfs.FS) error{
		"a seed": func(disk vfs.FS) error { return disk.RemoveAll("data/snapshots/2") },
		"the new floor": func(disk vfs.FS) error {
			return writeFile(disk, "data", floorName, encodeFloor(make([]floorPosition, 1)))
		},
	} {
		t.Run(name, func(t *testing.T) {
			disk := vfs.NewMem()
			l, seeds := atTheCut(t, disk)
			grow(t, l, seeds)
			testkit.NoError(t, damage(disk))
			cfg, _ := configOn(disk, grownShards)
			if _, err := Open(cfg); !errors.Is(err, ErrDamaged) {
				t.Errorf("Open = %v, want ErrDamaged", err)
			}
		})
	}
}

func TestOnlyAGrowthLocksOutOlderReleases(t *testing.T) {
	disk := vfs.NewMem()
	format := func() uint32 { return testkit.Value(loadIdentity(disk, "data", "n1"))(t).Format }
	l, seeds := atTheCut(t, disk)
	defer closeLog(t, l)
	before := format()
	testkit.NoError(t, l.BeginGrowth(grownShards, seeds))
	if before != 1 || format() != 2 {
		t.Errorf("the format went from %d to %d, want 1 to 2", before, format())
	}
}

func TestOnlyFirstVotersStoreSeeds(t *testing.T) {
	disk := vfs.NewMem()
	l, seeds := atTheCut(t, disk)
	seeds.Voters = []string{"n2@1"}
	grow(t, l, seeds)
	cfg, machines := configOn(disk, grownShards)
	l = open(t, cfg)
	defer closeLog(t, l)
	if members, state := l.Group(1).Members(), machines[1].stream(); len(members)+len(state) > 0 {
		t.Errorf("shard 1 has the members %v and the state %q, want neither", members, state)
	}
}

func TestSeedOfShardZeroHasTheMembersAtTheCut(t *testing.T) {
	l, seeds := atTheCut(t, vfs.NewMem())
	defer closeLog(t, l)
	g := l.groups[0]
	testkit.NoError(t, g.raft.AddNonvoter("n2@1", "n2@1", 0, 0).Error())
	mustPropose(t, g, "later")
	for index, want := range map[uint64]int{seeds.Index: 1, g.Stats().LastIndex: 2} {
		if got := testkit.Value(g.snapshotMetaAt(index, seeds.Term))(t).Configuration.Servers; len(got) != want {
			t.Errorf("members at entry %d = %v, want %d", index, got, want)
		}
	}
}
