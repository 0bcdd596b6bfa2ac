package replog

import (
	"errors"
	"fmt"
	"slices"

	"github.com/hashicorp/raft"

	"github.com/assent-tx/assent/internal/fault/failpoint"
)

// A directory of one shard grows to several in these steps, each of which is durable before the next begins:
//
//	BeginGrowth   1. the identity announces the new count, and gets a format that older releases reject
//	              2. each new group gets its term, and then its first snapshot (its seed)
//	FinishGrowth  3. shard 0 gets its seed, so that the next start need not load and split the old state
//	              4. the floor covers the new groups
//	              5. the identity gets the new count
//
// After a crash before step 5, Open starts only shard 0, whose machine finds again that it has grown. Before step 3, the
// machine replays the split and has the same seeds. From step 3 on it has none, and the stored seeds are complete.
//
// A quorum has GROW in its logs, and each of those replicas derives its own seeds. A follower that is behind the leader's first
// entry gets shard 0's seed as a snapshot instead, and starts with empty groups. An empty group has no configuration, so it can
// vote, but cannot start an election.

// Seeds are the first snapshots of a grown cluster's shards.
type Seeds struct {
	Index, Term uint64     // of the entry at which shard 0 was split
	Voters      []string   // the first voters of each new group
	States      []Contents // by shard
}

// PrepareRestart shortens the next Open. It takes a snapshot of shard 0, and empties the database's WAL.
func (l *Log) PrepareRestart() error {
	if err := l.Snapshot(0); err != nil {
		return err
	}
	return l.db.flush()
}

// DiskUse returns about how many bytes a flush of the database writes, and how many each group appends between two snapshots.
func (l *Log) DiskUse() (flush, perGroup uint64) {
	return l.cfg.MemTableBytes, uint64(l.cfg.SnapshotAfterBytes)
}

// CheckIdentity returns an error unless the path dir still leads to this log's identity.
func (l *Log) CheckIdentity(dir string) error {
	content, err := readFile(l.disk.FS, l.disk.PathJoin(dir, identityName), 64<<10)
	if err != nil {
		return err
	}
	if id, err := decodeIdentity(content); err != nil || id.Nonce != l.id.Nonce {
		return fmt.Errorf("%s in %s was damaged or replaced", identityName, dir)
	}
	return nil
}

// BeginGrowth stores the new groups, while shard 0 keeps running. If seeds is nil, or this node is not a first voter,
// the groups stay empty until their leaders fill them.
func (l *Log) BeginGrowth(shards uint32, seeds *Seeds) error {
	if l.Shards() != 1 || shards < 2 || shards > maxShards {
		return fmt.Errorf("a log cannot grow from %d to %d shards", l.Shards(), shards)
	}
	if err := l.id.grown(1, shards).write(l.disk, l.cfg.Dir); err != nil {
		return err
	}
	if seeds == nil || !slices.Contains(seeds.Voters, l.id.member()) {
		return nil
	}
	meta := raft.SnapshotMeta{Index: seeds.Index, Term: seeds.Term, Configuration: votersOnly(seeds.Voters), ConfigurationIndex: seeds.Index}
	for shard := uint32(1); shard < shards; shard++ {
		// A group with a seed but without its term would elect leaders whose entries the machine ignores.
		if err := l.storeFirstTerm(shard, seeds.Term); err != nil {
			return err
		}
		failpoint.Here("grow:term-stored")
		snaps, err := l.openSnapshots(shard)
		if err == nil {
			err = snaps.put(&meta, seeds.States[shard])
		}
		if err != nil {
			return fmt.Errorf("seed of shard %d: %w", shard, err)
		}
		failpoint.Here("grow:seed-stored")
	}
	return nil
}

// FinishGrowth closes the log, and makes the next Open start all groups. BeginGrowth must have succeeded. If seeds is
// nil, shard 0 keeps its snapshot.
func (l *Log) FinishGrowth(shards uint32, seeds *Seeds) error {
	err := ErrClosed
	l.closeOnce.Do(func() { err = l.close(func() error { return l.finishGrowth(shards, seeds) }) })
	return err
}

// finishGrowth runs once Raft has stopped, so nothing else writes a snapshot or the floor.
func (l *Log) finishGrowth(shards uint32, seeds *Seeds) error {
	if g := l.groups[0]; seeds != nil && g.snaps.index.Load() < seeds.Index {
		// The log is not truncated, so followers can still fetch the entries from which they derive their own seeds.
		meta, err := g.snapshotMetaAt(seeds.Index, seeds.Term)
		if err == nil {
			err = g.snaps.put(meta, seeds.States[0])
		}
		if err != nil {
			return fmt.Errorf("seed of shard 0: %w", err)
		}
	}
	if err := l.extendFloor(shards); err != nil {
		return fmt.Errorf("write floor: %w", err)
	}
	failpoint.Here("grow:before-identity")
	return l.id.grown(shards, shards).write(l.disk, l.cfg.Dir)
}

// snapshotMetaAt describes a snapshot at an entry that follows the newest snapshot. Raft's current configuration would not
// do, because that may come from a later entry, which may not be committed.
func (g *group) snapshotMetaAt(index, term uint64) (*raft.SnapshotMeta, error) {
	meta := &raft.SnapshotMeta{Index: index, Term: term}
	for i := index; i > g.snaps.index.Load(); i-- {
		var entry raft.Log
		if err := g.store.read(i, &entry); err != nil {
			return nil, fmt.Errorf("entry %d: %w", i, err)
		}
		if entry.Type == raft.LogConfiguration {
			meta.Configuration, meta.ConfigurationIndex = raft.DecodeConfiguration(entry.Data), i
			return meta, nil
		}
	}
	newest, err := g.snaps.List()
	if len(newest) == 0 {
		return nil, errors.Join(errors.New("the group has no configuration"), err)
	}
	meta.Configuration, meta.ConfigurationIndex = newest[0].Configuration, newest[0].ConfigurationIndex
	return meta, nil
}

// extendFloor adds the new groups to the floor, so that Open notices a lost seed or term. It looks at the disk, because
// an earlier process may have stored the seeds.
func (l *Log) extendFloor(shards uint32) error {
	floor := make([]floorPosition, shards)
	floor[0] = l.floorLast[0]
	for shard := uint32(1); shard < shards; shard++ {
		snaps, err := l.openSnapshots(shard)
		if err != nil {
			return err
		}
		files, err := snaps.files()
		if err != nil {
			return err
		}
		if len(files) > 0 {
			floor[shard] = floorPosition{last: files[0].index, term: files[0].term}
		}
		if err := syncDir(l.disk, snaps.dir); err != nil { // that process may have died before this sync
			return err
		}
	}
	return writeFile(l.disk, l.cfg.Dir, floorName, encodeFloor(floor))
}

// grown returns the identity of a directory that starts the given number of groups, in a cluster that has grown to grownTo.
func (id identity) grown(shards, grownTo uint32) *identity {
	id.Format, id.Shards, id.GrownTo = dirFormat, shards, grownTo
	return &id
}
