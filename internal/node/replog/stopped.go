package replog

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"slices"
	"strconv"

	"github.com/cockroachdb/errors/oserror"
	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/hashicorp/raft"
)

// Stopped gives read-only access to the data directory of a node that is not running. The directory may be on a
// read-only file system. No node can start on the directory until Close is called.
type Stopped struct {
	dir   string
	id    identity
	floor []floorPosition
	lock  io.Closer
	db    *database
}

const stoppedDamagedHint = "leave it out, or use a copy from before the damage"

// OpenStopped opens a data directory for reading. Like Open, it returns a *DirError if the directory cannot be used.
func OpenStopped(dir string) (*Stopped, error) {
	s := &Stopped{dir: dir}
	if err := s.open(); err != nil {
		var rejected *DirError
		if errors.As(err, &rejected) && errors.Is(err, ErrDamaged) {
			rejected.Hint = stoppedDamagedHint
		}
		return nil, errors.Join(err, s.Close())
	}
	return s, nil
}

func (s *Stopped) open() error {
	fs := vfs.Default
	content, err := readFile(fs, fs.PathJoin(s.dir, identityName), 64<<10)
	if oserror.IsNotExist(err) {
		return rejectDir(s.dir, ErrForeignDirectory, "name the directory that the node had as --data", "it has no %s", identityName)
	} else if err != nil {
		return fmt.Errorf("read identity: %w", err)
	}
	if s.lock, err = lockShared(fs.PathJoin(s.dir, lockName)); errors.Is(err, ErrLocked) {
		return rejectDir(s.dir, ErrLocked, "stop the node first", "a node is running on it")
	} else if err != nil {
		return fmt.Errorf("lock %s: %w", s.dir, err)
	}
	if s.id, err = decodeIdentity(content); err != nil {
		return damaged(s.dir, "%s: %v", identityName, err)
	}
	if s.id.Format > dirFormat {
		return rejectDir(s.dir, ErrNewerFormat, "run the version that wrote it, or a later one",
			"format %d, this version supports up to %d", s.id.Format, dirFormat)
	}
	if s.id.Shards == 0 {
		return rejectDir(s.dir, ErrForeignDirectory, "leave it out", "its node never joined a cluster")
	}
	if s.floor, err = readFloor(fs, s.dir, &s.id); err != nil {
		return err
	}
	if s.floor == nil {
		return damaged(s.dir, "%s is missing", floorName)
	}
	return s.openDatabase()
}

func (s *Stopped) openDatabase() (err error) {
	defer func() {
		if p := recover(); p != nil {
			err = damaged(s.dir, "the database panicked: %v", p)
		}
	}()
	d := &database{}
	if _, err := hex.Decode(d.nonce[:], []byte(s.id.Nonce)); err != nil {
		return err
	}
	dir := vfs.Default.PathJoin(s.dir, dbName)
	if _, err := checkDatabaseFiles(vfs.Default, dir, d.nonce); oserror.IsNotExist(err) {
		return damaged(s.dir, "%v", err)
	} else if err != nil {
		return err
	}
	d.db, err = pebble.Open(dir, &pebble.Options{
		FS: unlockedFS{vfs.Default}, ReadOnly: true, ErrorIfNotExists: true,
		Logger: dbLogger{logger: slog.New(slog.DiscardHandler), fail: func(error) {}},
		// Ignore corruption events, because Pebble's default listener would end the process. The read that finds the
		// corruption still returns an error.
		EventListener: &pebble.EventListener{DataCorruption: func(pebble.DataCorruptionInfo) {}},
	})
	if pebble.IsCorruptionError(err) || errors.Is(err, pebble.ErrDBDoesNotExist) || oserror.IsNotExist(err) {
		return damaged(s.dir, "%v", err)
	} else if err != nil {
		return fmt.Errorf("open the database in %s: %w", s.dir, err)
	}
	s.db = d
	return nil
}

// unlockedFS keeps Pebble from rewriting its own lock file. Pebble's lock is not needed, because the lock on the whole
// data directory already keeps nodes out.
type unlockedFS struct{ vfs.FS }

func (unlockedFS) Lock(string) (io.Closer, error) { return io.NopCloser(nil), nil }

// Identity returns the identity of the directory.
func (s *Stopped) Identity() Identity { return s.id.public() }

// Close releases the directory.
func (s *Stopped) Close() (err error) {
	if s.db != nil {
		err = s.db.close()
	}
	if s.lock != nil {
		err = errors.Join(err, s.lock.Close())
	}
	return err
}

// StoredGroup is one shard's Raft state, as read from a stopped node's directory.
type StoredGroup struct {
	// Term is the latest term that the node has seen.
	Term uint64
	// LastIndex and LastTerm identify the log's last entry, or the snapshot's last entry if no entry follows the
	// snapshot. Both are 0 if there is neither an entry nor a snapshot.
	LastIndex, LastTerm uint64
	// Voters and Learners are the latest configuration, which is the entry at MembersIndex.
	Voters, Learners []string
	MembersIndex     uint64
	// Entries are the commands that follow the snapshot. Entries at the end of the list may never have been committed.
	Entries []Entry

	dir      string
	snaps    *snapStore
	snapshot raft.SnapshotMeta // zero if there is no snapshot
	terms    []uint64          // the Raft term of each entry after the snapshot, including non-commands
}

// Group reads and verifies the log of a shard. If the node has yet to store that shard of a grown cluster, the log is empty.
func (s *Stopped) Group(shard uint32) (*StoredGroup, error) {
	snaps := &snapStore{disk: vfs.Default, dir: vfs.Default.PathJoin(s.dir, snapshotsDir, strconv.Itoa(int(shard)))}
	g := &StoredGroup{dir: s.dir, snaps: snaps}
	err := g.read(s.db, binary.BigEndian.AppendUint32(nil, shard))
	var lowest floorPosition
	if int(shard) < len(s.floor) {
		lowest = s.floor[shard]
	}
	if err == nil && (g.LastIndex < lowest.last || g.Term < lowest.term) {
		err = fmt.Errorf("the log ends at entry %d, term %d, but was once durable up to entry %d, term %d",
			g.LastIndex, g.Term, lowest.last, lowest.term)
	}
	if err != nil {
		return nil, rejectDir(s.dir, ErrDamaged, stoppedDamagedHint, "shard %d: %v", shard, err)
	}
	return g, nil
}

func (g *StoredGroup) read(d *database, prefix []byte) error {
	metas, err := g.snaps.List()
	// A missing snapshot directory is not an error, because a copy may omit empty directories. If a snapshot was really
	// lost, a later check notices: the log has a gap, or ends before the index that the floor file records as durable.
	if err != nil && !oserror.IsNotExist(err) {
		return err
	}
	if len(metas) > 0 {
		g.snapshot = *metas[0]
		g.LastIndex, g.LastTerm = g.snapshot.Index, g.snapshot.Term
		g.setMembers(g.snapshot.Configuration, g.snapshot.ConfigurationIndex)
	}
	err = d.each(kindStable, func(key, value []byte) error {
		if bytes.Equal(key[1+len(prefix):], keyTerm) && len(value) == 8 {
			g.Term = binary.BigEndian.Uint64(value)
		}
		return nil
	}, prefix...)
	if err != nil {
		return err
	}
	superseded := false
	return d.each(kindEntry, func(key, value []byte) error {
		var l raft.Log
		if err := getEntry(key, value, &l); err != nil {
			return err
		}
		// If the log and the snapshot disagree on the term at the snapshot's index, ignore the rest of the log. The
		// node crashed after it stored a leader's snapshot, but before it deleted its own conflicting entries.
		superseded = superseded || l.Index == g.snapshot.Index && l.Term != g.snapshot.Term
		if l.Index <= g.snapshot.Index || superseded {
			return nil
		}
		return g.add(&l)
	}, prefix...)
}

func (g *StoredGroup) add(l *raft.Log) error {
	if l.Index != g.LastIndex+1 {
		return fmt.Errorf("entries %d to %d are missing", g.LastIndex+1, l.Index-1)
	}
	g.LastIndex, g.LastTerm = l.Index, l.Term
	g.terms = append(g.terms, l.Term)
	switch l.Type { //nolint:exhaustive // the other entries carry nothing
	case raft.LogCommand:
		g.Entries = append(g.Entries, Entry{Index: l.Index, Term: l.Term, Data: l.Data})
	case raft.LogConfiguration:
		g.setMembers(raft.DecodeConfiguration(l.Data), l.Index)
	}
	return nil
}

func (g *StoredGroup) setMembers(c raft.Configuration, index uint64) {
	g.Voters, g.Learners, g.MembersIndex = nil, nil, index
	for _, server := range c.Servers {
		if server.Suffrage == raft.Voter {
			g.Voters = append(g.Voters, string(server.ID))
		} else {
			g.Learners = append(g.Learners, string(server.ID))
		}
	}
}

// OpenSnapshot verifies the snapshot and returns its contents, or nil if there is none.
func (g *StoredGroup) OpenSnapshot() (io.ReadCloser, error) {
	if g.snapshot.ID == "" {
		return nil, nil
	}
	if err := g.snaps.recover(); err != nil {
		return nil, rejectDir(g.dir, ErrDamaged, stoppedDamagedHint, "%v", err)
	}
	_, r, err := g.snaps.Open(g.snapshot.ID)
	return r, err
}

// Contradicts returns an index at which the logs of two replicas conflict in a way that Raft rules out, or 0 if it
// finds no conflict. g must be the more up-to-date replica, which Raft would elect. The logs conflict if g lacks the
// last entry of other's snapshot, which was committed, or if entries with the same index and term have different data.
// Entries with different terms are no conflict, because other's entry may be uncommitted.
func (g *StoredGroup) Contradicts(other *StoredGroup) uint64 {
	if committed := &other.snapshot; committed.Index >= g.snapshot.Index && g.termAt(committed.Index) != committed.Term {
		return committed.Index
	}
	for _, e := range g.Entries {
		i, found := slices.BinarySearchFunc(other.Entries, e.Index, func(e Entry, index uint64) int { return cmp.Compare(e.Index, index) })
		if found && other.Entries[i].Term == e.Term && !bytes.Equal(other.Entries[i].Data, e.Data) {
			return e.Index
		}
	}
	return 0
}

// termAt returns the term of the entry at index, or 0 if the log ends before index. index must not be below the
// snapshot's index.
func (g *StoredGroup) termAt(index uint64) uint64 {
	switch {
	case index == g.snapshot.Index:
		return g.snapshot.Term
	case index > g.LastIndex:
		return 0
	}
	return g.terms[index-g.snapshot.Index-1]
}
