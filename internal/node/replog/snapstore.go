package replog

import (
	"bufio"
	"cmp"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"log/slog"
	"slices"
	"strings"
	"sync/atomic"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/hashicorp/raft"

	"github.com/assent-tx/assent/internal/fault/failpoint"
)

// A snapshot is a single file, which is written completely and synced before it is renamed into place:
//
//	magic | uint32 length, meta (JSON), CRC-32C | frames | uint32 0 | uint64 size of the data | CRC-32C of that size
//
// A frame consists of a uint32 length, the data, and a CRC-32C of its offset and data. Integers are
// little-endian.
const (
	snapMagic      = "assent-snapshot-1\n"
	snapIDFormat   = "%020d-%020d" // the term and the index of the last entry that the snapshot covers
	snapSuffix     = ".snap"
	snapTmpSuffix  = ".snap.tmp"
	snapFrameBytes = 256 << 10
	snapMetaBytes  = 1 << 20
	snapTailBytes  = 4 + 8 + 4
)

var errBadSnapshot = errors.New("snapshot failed validation")

// snapStore keeps one group's snapshots; it implements raft.SnapshotStore.
type snapStore struct {
	disk   vfs.FS
	dir    string
	retain int
	logger *slog.Logger
	// index is the last log index that the newest durable snapshot covers, or 0 if there is no snapshot. index is
	// updated before the Raft library truncates the entries that the snapshot covers.
	index atomic.Uint64
	end   atomic.Pointer[raft.Log] // the entry at index, without its data; nil if there is no snapshot
	// installed means that the newest snapshot came from a leader, so the local log may legitimately end before the
	// snapshot's index. recover sets the field at startup.
	installed bool
	logEnd    func() uint64 // the last index in the log
}

// snapMeta is a snapshot's header.
type snapMeta struct {
	raft.SnapshotMeta
	// Installed means that a leader sent the snapshot, and that the local log ended before the snapshot's index at the
	// time.
	Installed bool `json:",omitempty"`
}

var _ raft.SnapshotStore = (*snapStore)(nil)

func openSnapStore(disk vfs.FS, parent string, shard uint32, retain int, logger *slog.Logger) (*snapStore, error) {
	s := &snapStore{disk: disk, dir: disk.PathJoin(parent, fmt.Sprint(shard)), retain: retain, logger: logger}
	if err := disk.MkdirAll(s.dir, dirMode); err != nil {
		return nil, err
	}
	if err := syncDir(disk, parent); err != nil {
		return nil, err
	}
	names, err := disk.List(s.dir)
	if err != nil {
		return nil, err
	}
	for _, name := range names {
		if strings.HasSuffix(name, snapTmpSuffix) {
			if err := disk.Remove(disk.PathJoin(s.dir, name)); err != nil {
				return nil, err
			}
		}
	}
	return s, nil
}

func (s *snapStore) path(id string) string { return s.disk.PathJoin(s.dir, id+snapSuffix) }

// Create starts a snapshot. The snapshot exists only once the sink is closed without an error.
func (s *snapStore) Create(version raft.SnapshotVersion, index, term uint64, configuration raft.Configuration,
	configurationIndex uint64, _ raft.Transport,
) (raft.SnapshotSink, error) {
	if version != 1 {
		return nil, fmt.Errorf("snapshot version %d", version)
	}
	meta := raft.SnapshotMeta{
		Version: version, ID: fmt.Sprintf(snapIDFormat, term, index), Index: index, Term: term,
		Configuration: configuration, ConfigurationIndex: configurationIndex,
	}
	header, err := json.Marshal(snapMeta{meta, s.logEnd != nil && index > s.logEnd()})
	if err != nil {
		return nil, err
	}
	tmp := s.disk.PathJoin(s.dir, meta.ID+snapTmpSuffix)
	f, err := s.disk.Create(tmp, vfs.WriteCategoryUnspecified)
	if err != nil {
		return nil, err
	}
	k := &snapSink{store: s, id: meta.ID, index: index, term: term, tmp: tmp, file: f, frame: make([]byte, 0, snapFrameBytes)}
	b := append([]byte(nil), snapMagic...)
	b = binary.LittleEndian.AppendUint32(b, uint32(len(header)))
	b = append(b, header...)
	b = binary.LittleEndian.AppendUint32(b, crc32.Checksum(header, castagnoli))
	if _, err := f.Write(b); err != nil {
		return nil, errors.Join(err, k.Cancel())
	}
	return k, nil
}

// put durably stores a snapshot that does not come from the Raft library.
func (s *snapStore) put(meta *raft.SnapshotMeta, contents Contents) error {
	sink, err := s.Create(1, meta.Index, meta.Term, meta.Configuration, meta.ConfigurationIndex, nil)
	if err != nil {
		return err
	}
	err = contents(func(chunk []byte) error {
		_, err := sink.Write(chunk)
		return err
	})
	if err != nil {
		return errors.Join(err, sink.Cancel())
	}
	return sink.Close()
}

// List returns only the newest snapshot. Otherwise the Raft library could fall back to an older snapshot at startup,
// although the entries that follow the older snapshot have been truncated.
func (s *snapStore) List() ([]*raft.SnapshotMeta, error) {
	files, err := s.files()
	if err != nil || len(files) == 0 {
		return nil, err
	}
	meta, r, err := s.open(files[0].id)
	if err != nil {
		return nil, err
	}
	return []*raft.SnapshotMeta{meta}, r.Close()
}

// snapFile is what the name of a snapshot's file says about the snapshot.
type snapFile struct {
	id          string
	term, index uint64
}

// files returns the snapshots, newest first. It reads only the files' names, so that a damaged snapshot causes no error
// unless it is loaded.
func (s *snapStore) files() ([]snapFile, error) {
	names, err := s.disk.List(s.dir)
	if err != nil {
		return nil, err
	}
	var files []snapFile
	for _, name := range names {
		var f snapFile
		_, err := fmt.Sscanf(name, snapIDFormat, &f.term, &f.index)
		f.id = fmt.Sprintf(snapIDFormat, f.term, f.index)
		if err == nil && name == f.id+snapSuffix {
			files = append(files, f)
		}
	}
	slices.SortFunc(files, func(a, b snapFile) int {
		return cmp.Or(cmp.Compare(b.index, a.index), cmp.Compare(b.term, a.term))
	})
	return files, nil
}

// newestBytes returns the size of the newest snapshot's file, even if the file is damaged. It returns 0 if there is no
// snapshot.
func (s *snapStore) newestBytes() (uint64, error) {
	files, err := s.files()
	if err != nil || len(files) == 0 {
		return 0, err
	}
	info, err := s.disk.Stat(s.path(files[0].id))
	if err != nil {
		return 0, err
	}
	return uint64(info.Size()), nil
}

// Open returns a snapshot's metadata and a reader that verifies checksums.
func (s *snapStore) Open(id string) (*raft.SnapshotMeta, io.ReadCloser, error) {
	meta, r, err := s.open(id)
	if err != nil {
		return nil, nil, err
	}
	return meta, r, nil
}

func (s *snapStore) open(id string) (*raft.SnapshotMeta, *snapReader, error) {
	f, err := s.disk.Open(s.path(id))
	if err != nil {
		return nil, nil, err
	}
	fail := func(err error) (*raft.SnapshotMeta, *snapReader, error) {
		_ = f.Close()
		return nil, nil, fmt.Errorf("%s: %w", s.path(id), err)
	}
	info, err := f.Stat()
	if err != nil {
		return fail(err)
	}
	var tail [snapTailBytes]byte
	if info.Size() < int64(len(snapMagic)+snapTailBytes) {
		return fail(fmt.Errorf("%w: %d bytes", errBadSnapshot, info.Size()))
	}
	if _, err := f.ReadAt(tail[:], info.Size()-snapTailBytes); err != nil {
		return fail(err)
	}
	r := &snapReader{file: f, buf: bufio.NewReaderSize(f, 64<<10)}
	meta, err := r.header()
	if err != nil {
		return fail(err)
	}
	size := binary.LittleEndian.Uint64(tail[4:])
	if crc32.Checksum(tail[4:12], castagnoli) != binary.LittleEndian.Uint32(tail[12:]) || size > uint64(info.Size()) {
		return fail(fmt.Errorf("%w: end of the file", errBadSnapshot))
	}
	if meta.ID != id {
		return fail(fmt.Errorf("%w: it says %q", errBadSnapshot, meta.ID))
	}
	meta.Size = int64(size)
	r.size = size
	return meta, r, nil
}

// recover verifies the checksums of the whole newest snapshot, and notes the last log index that the snapshot covers.
func (s *snapStore) recover() error {
	metas, err := s.List()
	if err != nil || len(metas) == 0 {
		return err
	}
	meta, r, err := s.open(metas[0].ID)
	if err != nil {
		return err
	}
	s.installed = r.installed
	if _, err := io.Copy(io.Discard, r); err != nil {
		return errors.Join(fmt.Errorf("%s: %w", s.path(meta.ID), err), r.Close())
	}
	s.endsAt(meta.Index, meta.Term)
	return r.Close()
}

func (s *snapStore) endsAt(index, term uint64) {
	s.end.Store(&raft.Log{Index: index, Term: term, Type: raft.LogNoop})
	s.index.Store(index)
}

// prune removes all but the newest s.retain snapshots.
func (s *snapStore) prune() error {
	s.reportDamage()
	files, err := s.files()
	if err != nil {
		return err
	}
	for _, f := range files[min(s.retain, len(files)):] {
		if err := s.disk.Remove(s.path(f.id)); err != nil {
			return err
		}
	}
	return nil
}

// reportDamage logs each older snapshot that cannot be opened. Such a snapshot is never loaded, but its damage may be
// the first sign of a failing disk. Only the header and the end of a file are checked, because reading unused data would
// delay every start and every truncation.
func (s *snapStore) reportDamage() {
	files, _ := s.files() // recover and prune return this error
	for _, f := range files[min(1, len(files)):] {
		_, r, err := s.open(f.id)
		if err == nil {
			err = r.Close()
		}
		if err != nil {
			s.logger.Warn("an older snapshot is damaged; it is not needed, and a later snapshot replaces it", "error", err, "hint", "check the disk")
		}
	}
}

type snapSink struct {
	store *snapStore
	id    string
	index uint64
	term  uint64
	tmp   string
	file  vfs.File
	frame []byte
	size  uint64 // bytes of data in the frames written so far
	done  bool
}

func (k *snapSink) ID() string { return k.id }

func (k *snapSink) Write(p []byte) (int, error) {
	n := 0
	for len(p) > 0 {
		take := min(len(p), snapFrameBytes-len(k.frame))
		k.frame = append(k.frame, p[:take]...)
		p = p[take:]
		n += take
		if len(k.frame) == snapFrameBytes {
			if err := k.flush(); err != nil {
				return n, err
			}
		}
	}
	return n, nil
}

func frameSum(offset uint64, data []byte) uint32 {
	var at [8]byte
	binary.LittleEndian.PutUint64(at[:], offset)
	return crc32.Update(crc32.Checksum(at[:], castagnoli), castagnoli, data)
}

func (k *snapSink) flush() error {
	if len(k.frame) == 0 {
		return nil
	}
	var n [4]byte
	binary.LittleEndian.PutUint32(n[:], uint32(len(k.frame)))
	if _, err := k.file.Write(n[:]); err != nil {
		return err
	}
	sum := frameSum(k.size, k.frame)
	k.size += uint64(len(k.frame))
	binary.LittleEndian.PutUint32(n[:], sum)
	if _, err := k.file.Write(k.frame); err != nil {
		return err
	}
	if _, err := k.file.Write(n[:]); err != nil {
		return err
	}
	k.frame = k.frame[:0]
	return nil
}

// Close makes the snapshot durable and renames it into place.
func (k *snapSink) Close() error {
	if k.done {
		return nil
	}
	tail := func() error {
		if err := k.flush(); err != nil {
			return err
		}
		b := binary.LittleEndian.AppendUint32(nil, 0)
		b = binary.LittleEndian.AppendUint64(b, k.size)
		b = binary.LittleEndian.AppendUint32(b, crc32.Checksum(b[4:], castagnoli))
		if _, err := k.file.Write(b); err != nil {
			return err
		}
		failpoint.Here("snapshot:written")
		return k.file.Sync()
	}
	if err := tail(); err != nil {
		return errors.Join(err, k.Cancel())
	}
	k.done = true
	if err := k.file.Close(); err != nil {
		return err
	}
	if err := k.store.disk.Rename(k.tmp, k.store.path(k.id)); err != nil {
		return err
	}
	failpoint.Here("snapshot:renamed")
	if err := syncDir(k.store.disk, k.store.dir); err != nil {
		return err
	}
	failpoint.Here("snapshot:stored")
	k.store.endsAt(k.index, k.term)
	return k.store.prune()
}

// Cancel drops an unfinished snapshot.
func (k *snapSink) Cancel() error {
	if k.done {
		return nil
	}
	k.done = true
	return errors.Join(k.file.Close(), k.store.disk.Remove(k.tmp))
}

// snapReader reads the data of a snapshot file. It never returns bytes that fail their checksum, and never
// returns io.EOF before the true end of the data.
type snapReader struct {
	file  vfs.File
	buf   *bufio.Reader
	frame []byte
	rest  []byte
	read  uint64
	size  uint64
	err   error

	installed bool
	closed    bool
}

func (r *snapReader) header() (*raft.SnapshotMeta, error) {
	head := make([]byte, len(snapMagic)+4)
	if _, err := io.ReadFull(r.buf, head); err != nil || string(head[:len(snapMagic)]) != snapMagic {
		return nil, fmt.Errorf("%w: no snapshot header", errBadSnapshot)
	}
	n := binary.LittleEndian.Uint32(head[len(snapMagic):])
	if n > snapMetaBytes {
		return nil, fmt.Errorf("%w: header of %d bytes", errBadSnapshot, n)
	}
	body := make([]byte, n+4)
	if _, err := io.ReadFull(r.buf, body); err != nil {
		return nil, fmt.Errorf("%w: truncated header", errBadSnapshot)
	}
	if crc32.Checksum(body[:n], castagnoli) != binary.LittleEndian.Uint32(body[n:]) {
		return nil, fmt.Errorf("%w: header checksum", errBadSnapshot)
	}
	var meta snapMeta
	if err := json.Unmarshal(body[:n], &meta); err != nil {
		return nil, fmt.Errorf("%w: header: %w", errBadSnapshot, err)
	}
	r.installed = meta.Installed
	return &meta.SnapshotMeta, nil
}

func (r *snapReader) Read(p []byte) (int, error) {
	for len(r.rest) == 0 {
		if r.err == nil {
			r.err = r.next()
		}
		if r.err != nil {
			return 0, r.err
		}
	}
	n := copy(p, r.rest)
	r.rest = r.rest[n:]
	return n, nil
}

func (r *snapReader) next() error {
	var n [4]byte
	if _, err := io.ReadFull(r.buf, n[:]); err != nil {
		return fmt.Errorf("%w: truncated at %d of %d bytes", errBadSnapshot, r.read, r.size)
	}
	size := binary.LittleEndian.Uint32(n[:])
	if size == 0 {
		if r.read != r.size {
			return fmt.Errorf("%w: ends at %d of %d bytes", errBadSnapshot, r.read, r.size)
		}
		return io.EOF
	}
	if size > snapFrameBytes {
		return fmt.Errorf("%w: frame of %d bytes at %d", errBadSnapshot, size, r.read)
	}
	if r.frame == nil {
		r.frame = make([]byte, snapFrameBytes)
	}
	if _, err := io.ReadFull(r.buf, r.frame[:size]); err != nil {
		return fmt.Errorf("%w: truncated at %d of %d bytes", errBadSnapshot, r.read, r.size)
	}
	if _, err := io.ReadFull(r.buf, n[:]); err != nil {
		return fmt.Errorf("%w: truncated at %d of %d bytes", errBadSnapshot, r.read, r.size)
	}
	if frameSum(r.read, r.frame[:size]) != binary.LittleEndian.Uint32(n[:]) {
		return fmt.Errorf("%w: checksum of the frame at %d", errBadSnapshot, r.read)
	}
	r.rest = r.frame[:size]
	r.read += uint64(size)
	return nil
}

// Close is idempotent, because the Raft library closes the reader again after Restore has closed it.
func (r *snapReader) Close() error {
	if r.closed {
		return nil
	}
	r.closed = true
	return r.file.Close()
}
