package replog

import (
	"encoding/binary"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/hashicorp/raft"
)

// RestoreConfig is the input from which Restore creates a data directory.
type RestoreConfig struct {
	Cluster     string // id of the cluster that was backed up; 32 hexadecimal digits
	Incarnation uint64 // must exceed every earlier incarnation of this cluster
	Shards      uint32
	Grown       bool // the cluster has grown from one shard to Shards
	// Authenticated is true if the cluster required authentication. The flag is stored in the new directory's identity.
	Authenticated bool
	// Term must exceed the term of every earlier leader, including those elected after the backup was taken,
	// because participants reject calls from an older term.
	Term uint64
	// Snapshot returns a shard's snapshot: the index of the last entry that it covers, and its contents. Snapshot is
	// called once for each shard, in order.
	Snapshot func(shard uint32) (index uint64, contents Contents, err error)
	Logger   *slog.Logger // nil means slog.Default()
	FS       vfs.FS       // nil means the operating system's file system
}

// Contents passes the bytes of a snapshot to put, in chunks.
type Contents func(put func([]byte) error) error

func (r *RestoreConfig) check(node string) error {
	switch {
	case !validNodeID(node):
		return fmt.Errorf("node id %q: must be 1 to %d letters, digits, '-', '_' or '.'", node, maxNodeIDChars)
	case !validClusterID(r.Cluster):
		return fmt.Errorf("cluster id %q: must be 32 lower-case hexadecimal digits", r.Cluster)
	case r.Shards < 1 || r.Shards > maxShards:
		return fmt.Errorf("%d shards, must be 1 to %d", r.Shards, maxShards)
	case r.Incarnation < 2 || r.Term < 2:
		return fmt.Errorf("incarnation %d, term %d: too low for a restored cluster", r.Incarnation, r.Term)
	}
	return nil
}

// Restore creates a data directory whose groups start from snapshots. The result is a cluster with a single
// voter, which has a new member id. Other nodes may then join it.
//
// The directory must be absent or empty. The identity is written last, so an interrupted restore leaves a
// directory that Open rejects.
func Restore(dir, node string, r RestoreConfig) (Identity, error) {
	if err := r.check(node); err != nil {
		return Identity{}, fmt.Errorf("restore: %w", err)
	}
	if r.Logger == nil {
		r.Logger = slog.Default()
	}
	l := &Log{
		cfg: Config{
			Dir: dir, NodeID: node, Machines: make([]Machine, r.Shards), Logger: r.Logger, MemTableBytes: 64 << 20, RetainSnapshots: 1,
		},
		epoch: time.Now(), failed: make(chan struct{}), closing: make(chan struct{}), floorKick: make(chan struct{}, 1),
	}
	l.disk = &disk{FS: r.FS, fail: l.fail, failure: l.failure, fsyncs: &l.fsyncs}
	if r.FS == nil {
		l.disk.FS, l.disk.private = vfs.Default, true
	}
	if err := l.lockEmpty(); err != nil {
		return Identity{}, fmt.Errorf("restore: %w", err)
	}
	l.id = identity{
		Format: baseFormat, Cluster: r.Cluster, Incarnation: r.Incarnation, Node: node, Member: node + "@" + randomHex(4),
		Shards: r.Shards, Nonce: randomHex(nonceBytes), Authenticated: r.Authenticated,
	}
	if r.Grown {
		l.id = *l.id.grown(r.Shards, r.Shards)
	}
	err := l.restore(&r)
	if err != nil {
		err = fmt.Errorf("restore: %w", errors.Join(err, l.removeUnfinished()))
	}
	return l.id.public(), errors.Join(err, l.lock.Close())
}

// lockEmpty checks that the directory is empty, creating it if necessary, and locks it.
func (l *Log) lockEmpty() error {
	dir := l.cfg.Dir
	if err := makeDirectory(l.disk, dir); err != nil {
		return err
	}
	names, err := l.disk.List(dir)
	if err != nil {
		return err
	}
	if slices.Contains(names, identityName) {
		return rejectDir(dir, ErrHoldsData, "stop its node and move it aside, or use an empty or absent directory; nothing was changed",
			"its data may be newer than the backup")
	}
	for _, name := range names {
		if name != lockName && name != "lost+found" { // a failed restore leaves its lock file
			return &DirError{
				Dir: dir, Err: ErrForeignDirectory, Detail: fmt.Sprintf("it contains %q", name),
				Hint: "use an empty or absent directory; nothing was changed",
			}
		}
	}
	l.lock, err = lockDirectory(l.disk, dir)
	return err
}

func (l *Log) restore(r *RestoreConfig) error {
	if err := l.openDatabase(true); err != nil {
		return err
	}
	floor, err := l.restoreGroups(r)
	if err = errors.Join(err, l.db.close(), l.failure()); err != nil {
		return err
	}
	if err := l.disk.FS.RemoveAll(l.disk.PathJoin(l.cfg.Dir, originalsName)); err != nil {
		return err
	}
	if err := writeFile(l.disk, l.cfg.Dir, floorName, encodeFloor(floor)); err != nil {
		return fmt.Errorf("write floor: %w", err)
	}
	return l.id.write(l.disk, l.cfg.Dir)
}

func (l *Log) restoreGroups(r *RestoreConfig) ([]floorPosition, error) {
	snapshots := l.disk.PathJoin(l.cfg.Dir, snapshotsDir)
	if err := l.disk.MkdirAll(snapshots, dirMode); err != nil {
		return nil, err
	}
	if err := syncDir(l.disk, l.cfg.Dir); err != nil {
		return nil, err
	}
	alone := votersOnly([]string{l.id.member()})
	floor := make([]floorPosition, r.Shards)
	for shard := range r.Shards {
		index, contents, err := r.Snapshot(shard)
		if err != nil {
			return nil, err
		}
		floor[shard] = floorPosition{last: max(index, 1), term: r.Term}
		snaps, err := l.openSnapshots(shard)
		if err != nil {
			return nil, err
		}
		meta := raft.SnapshotMeta{Index: floor[shard].last, Term: r.Term, Configuration: alone, ConfigurationIndex: floor[shard].last}
		if err := snaps.put(&meta, contents); err != nil {
			return nil, err
		}
		if err := l.storeFirstTerm(shard, r.Term); err != nil {
			return nil, err
		}
	}
	return floor, nil
}

func votersOnly(members []string) (c raft.Configuration) {
	for _, m := range members {
		c.Servers = append(c.Servers, raft.Server{Suffrage: raft.Voter, ID: raft.ServerID(m), Address: raft.ServerAddress(m)})
	}
	return c
}

// openSnapshots returns the snapshots of a group that has never run.
func (l *Log) openSnapshots(shard uint32) (*snapStore, error) {
	snaps, err := openSnapStore(l.disk, l.disk.PathJoin(l.cfg.Dir, snapshotsDir), shard, l.cfg.RetainSnapshots, l.cfg.Logger)
	if err == nil {
		snaps.logEnd = func() uint64 { return 0 } // the log is empty
	}
	return snaps, err
}

// storeFirstTerm durably sets the term of a group that has never run.
func (l *Log) storeFirstTerm(shard uint32, term uint64) error {
	return l.db.put(stableKey(shard, keyTerm), binary.BigEndian.AppendUint64(nil, term))
}

// removeUnfinished removes the files of a failed restore.
func (l *Log) removeUnfinished() error {
	var errs []error
	for _, name := range []string{dbName, snapshotsDir, originalsName, floorName, floorName + ".tmp", identityName + ".tmp"} {
		errs = append(errs, l.disk.FS.RemoveAll(l.disk.PathJoin(l.cfg.Dir, name)))
	}
	return errors.Join(errs...)
}
