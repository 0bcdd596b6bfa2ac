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

// Stopped is the data directory of a node that is not running. It is only read, so it may be on a read-only file
// system. No node can start on it until Close.
type Stopped struct {
	dir   string
	id    identity
	floor []floorPosition
	lock  io.Closer
	db    *database
}

const stoppedDamagedHint = "leave it out, or use a copy from before the damage"

// OpenStopped opens a directory for reading. It rejects one with a *DirError, as Open does.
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
	if s.floor, err = readFloor(fs, s.dir, int(s.id.Shards)); err != nil {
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
		// The read that finds corruption also returns it. The default listener would end the process.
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

// unlockedFS keeps the database from rewriting its own lock file. The directory's lock covers it.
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

// StoredGroup is what a stopped node has of one shard.
type StoredGroup struct {
	// Term is the latest term that the node has seen.
	Term uint64
	// LastIndex and LastTerm identify the last entry, which may be that of the snapshot. They are 0 if there is none.
	LastIndex, LastTerm uint64
	// Voters and Learners are the latest configuration, which is the entry at MembersIndex.
	Voters, Learners []string
	MembersIndex     uint64
	// Entries are the commands that follow the snapshot. The last of them may never have been committed.
	Entries []Entry

	dir      string
	snaps    *snapStore
	snapshot raft.SnapshotMeta // zero if there is none
	terms    []uint64          // of all entries that follow the snapshot
}

// Group reads and verifies the log of a shard.
func (s *Stopped) Group(shard uint32) (*StoredGroup, error) {
	snaps := &snapStore{disk: vfs.Default, dir: vfs.Default.PathJoin(s.dir, snapshotsDir, strconv.Itoa(int(shard)))}
	g := &StoredGroup{dir: s.dir, snaps: snaps}
	err := g.read(s.db, binary.BigEndian.AppendUint32(nil, shard))
	if lowest := s.floor[shard]; err == nil && (g.LastIndex < lowest.last || g.Term < lowest.term) {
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
	if err != nil && !oserror.IsNotExist(err) { // a copy may lack empty directories; the floor detects a lost snapshot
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
		// A crash may have kept a leader's snapshot from replacing a log that it contradicts.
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

// Contradicts returns the index of an entry at which g cannot continue the log of another replica, or 0. g must be the
// one that Raft would elect. It may differ from the other's uncommitted entries, but not within one term.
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

// termAt returns the term of the snapshot's last entry or a later one, or 0 if the log ends earlier.
func (g *StoredGroup) termAt(index uint64) uint64 {
	switch {
	case index == g.snapshot.Index:
		return g.snapshot.Term
	case index > g.LastIndex:
		return 0
	}
	return g.terms[index-g.snapshot.Index-1]
}
