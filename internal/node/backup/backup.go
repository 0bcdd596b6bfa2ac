// Package backup defines the format of a backup file: a header that identifies the cluster, followed by
// a snapshot of every shard as captured by its leader.
//
//	magic | uint32 length, header (JSON) | for each shard, in order: part | end
//	part: uint32 shard | uint64 length | data | SHA-256 of these three fields
//	end:  uint32 0xffffffff | SHA-256 of the whole file so far
//
// A backup that was salvaged from stopped nodes has format 2, which older versions reject. It has twice as many
// parts: the snapshots, and then each shard's tail; see tail.go.
//
// Integers are big-endian. The reader reports the end of a part only if that part is intact. A file is complete
// only if it includes the end marker and its checksum.
package backup

import (
	"bytes"
	"crypto/sha256"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"hash"
	"io"
	"time"
)

const (
	magic      = "assent-backup-1\n"
	endMarker  = 1<<32 - 1
	sumBytes   = sha256.Size
	chunkBytes = 64 << 10
)

// The values of Header.Format.
const (
	formatOrdinary = 1
	formatSalvaged = 2
)

// Limits of a backup file. A file that exceeds them is rejected.
const (
	MaxHeaderBytes = 64 << 10
	MaxShards      = 1024
	MaxPartBytes   = 4 << 30 // per shard
)

// ErrDamaged is wrapped by the errors returned for an incomplete or corrupt backup.
var ErrDamaged = errors.New("not a valid backup")

// Header identifies the cluster that a backup was taken from.
type Header struct {
	Format      uint32    `json:"format"`
	Cluster     string    `json:"cluster"` // 32 hexadecimal digits
	Incarnation uint64    `json:"incarnation"`
	Shards      uint32    `json:"shards"`
	Version     string    `json:"version"`  // of the program that wrote it; informational
	TakenAt     time.Time `json:"taken_at"` // by the clock of the node that wrote it; if salvaged, the oldest end of a log

	// Authenticated is true if that node required authentication. Config is the absolute path of its configuration
	// file, if it had one. Versions up to 0.5.0 record neither.
	Authenticated bool   `json:"authenticated,omitempty"`
	Config        string `json:"config,omitempty"`

	// Survivors names the stopped nodes that the backup was salvaged from. It is empty in an ordinary backup.
	Survivors []string `json:"survivors,omitempty"`
}

// Salvaged reports whether the backup was read from stopped nodes, and must pass through txn.Reconcile.
func (h Header) Salvaged() bool { return len(h.Survivors) > 0 }

func (h Header) format() uint32 {
	if h.Salvaged() {
		return formatSalvaged
	}
	return formatOrdinary
}

func (h Header) parts() uint32 {
	if h.Salvaged() {
		return 2 * h.Shards
	}
	return h.Shards
}

func (h Header) check() error {
	switch {
	case h.Format < formatOrdinary || h.Format > formatSalvaged:
		return fmt.Errorf("format %d, but this version supports up to %d", h.Format, formatSalvaged)
	case h.Format != h.format():
		return fmt.Errorf("format %d with %d survivors", h.Format, len(h.Survivors))
	case len(h.Cluster) != 32 || !isHex(h.Cluster):
		return fmt.Errorf("cluster %.40q: must be 32 lower-case hexadecimal digits", h.Cluster)
	case h.Incarnation < 1 || h.Incarnation > 1<<32-1:
		return fmt.Errorf("incarnation %d", h.Incarnation)
	case h.Shards < 1 || h.Shards > MaxShards:
		return fmt.Errorf("%d shards, must be 1 to %d", h.Shards, MaxShards)
	}
	return nil
}

func isHex(s string) bool {
	for _, c := range []byte(s) {
		if (c < '0' || c > '9') && (c < 'a' || c > 'f') {
			return false
		}
	}
	return true
}

// Writer writes a backup.
type Writer struct {
	to       io.Writer
	checksum hash.Hash
	shards   uint32
	next     uint32
	err      error
}

// NewWriter writes the header, with h.Format set to match it, and returns a Writer for the parts.
func NewWriter(to io.Writer, h Header) (*Writer, error) {
	h.Format = h.format()
	if err := h.check(); err != nil {
		return nil, fmt.Errorf("backup: %w", err)
	}
	head, err := json.Marshal(&h)
	if err != nil {
		return nil, fmt.Errorf("backup: %w", err)
	}
	if len(head) > MaxHeaderBytes {
		return nil, fmt.Errorf("backup: header of %d bytes", len(head))
	}
	whole := sha256.New()
	w := &Writer{to: io.MultiWriter(to, whole), checksum: whole, shards: h.parts()}
	b := append([]byte(magic), binary.BigEndian.AppendUint32(nil, uint32(len(head)))...)
	w.write(w.to, append(b, head...))
	return w, w.err
}

func (w *Writer) write(to io.Writer, b []byte) {
	if w.err == nil {
		_, w.err = to.Write(b)
	}
}

// Part writes the next shard's part. It calls from, which must pass exactly size bytes to put, in any
// number of chunks.
func (w *Writer) Part(size int64, from func(put func([]byte) error) error) error {
	if w.err != nil {
		return w.err
	}
	if w.next >= w.shards || size < 0 || size > MaxPartBytes {
		w.err = fmt.Errorf("backup: part %d of %d shards, of %d bytes", w.next, w.shards, size)
		return w.err
	}
	sum := sha256.New()
	to := io.MultiWriter(w.to, sum)
	head := binary.BigEndian.AppendUint32(nil, w.next)
	w.write(to, binary.BigEndian.AppendUint64(head, uint64(size)))
	left := size
	err := from(func(b []byte) error {
		left -= int64(len(b))
		if left < 0 {
			return fmt.Errorf("backup: more than the %d bytes of shard %d", size, w.next)
		}
		w.write(to, b)
		return w.err
	})
	switch {
	case err == nil && left > 0:
		err = fmt.Errorf("backup: %d bytes of shard %d are missing", left, w.next)
		fallthrough
	case err != nil:
		w.err = err
		return err
	}
	w.next++
	w.write(w.to, sum.Sum(nil))
	return w.err
}

// Close writes the end marker, without which the file is incomplete. It does not close the underlying
// writer.
func (w *Writer) Close() error {
	if w.err == nil && w.next != w.shards {
		w.err = fmt.Errorf("backup: %d parts of %d shards", w.next, w.shards)
	}
	w.write(w.to, binary.BigEndian.AppendUint32(nil, endMarker))
	w.write(w.to, w.checksum.Sum(nil))
	if w.err != nil {
		return w.err
	}
	w.err = errors.New("backup: closed")
	return nil
}

// Size returns the length in bytes of a backup with the given header and part sizes.
func Size(h Header, parts []int64) (int64, error) {
	var n counter
	w, err := NewWriter(&n, h)
	if err != nil {
		return 0, err
	}
	_ = w
	for _, p := range parts {
		n += counter(4 + 8 + p + sumBytes)
	}
	return int64(n) + 4 + sumBytes, nil
}

type counter int64

func (c *counter) Write(b []byte) (int, error) {
	*c += counter(len(b))
	return len(b), nil
}

// Reader reads a backup.
type Reader struct {
	from     io.Reader // hashes what is read
	raw      io.Reader
	checksum hash.Hash
	header   Header
	current  *Part // the part that has not been read to its end, if any
	next     uint32
	err      error
}

func damaged(format string, args ...any) error {
	return fmt.Errorf("%w: %w", ErrDamaged, fmt.Errorf(format, args...))
}

// NewReader reads the header and returns a Reader for the parts.
func NewReader(from io.Reader) (*Reader, error) {
	whole := sha256.New()
	r := &Reader{from: io.TeeReader(from, whole), raw: from, checksum: whole}
	head := make([]byte, len(magic)+4)
	if err := r.read(head); err != nil {
		return nil, err
	}
	if string(head[:len(magic)]) != magic {
		return nil, damaged("the file does not start with the backup signature")
	}
	n := binary.BigEndian.Uint32(head[len(magic):])
	if n > MaxHeaderBytes {
		return nil, damaged("header of %d bytes", n)
	}
	text := make([]byte, n)
	if err := r.read(text); err != nil {
		return nil, err
	}
	if err := json.Unmarshal(text, &r.header); err != nil {
		return nil, damaged("header: %w", err)
	}
	if err := r.header.check(); err != nil {
		return nil, damaged("header: %w", err)
	}
	return r, nil
}

// Header returns the backup's header. Its checksum is not verified until Next returns io.EOF.
func (r *Reader) Header() Header { return r.header }

func (r *Reader) read(b []byte) error {
	_, err := io.ReadFull(r.from, b)
	if errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) {
		return damaged("the file is truncated")
	}
	return err
}

// Next returns the next shard's snapshot, or io.EOF after the last one. It first verifies what is left of the
// previous one. Only io.EOF proves that the whole file is intact.
func (r *Reader) Next() (*Part, error) {
	for r.current != nil && r.err == nil {
		_, r.err = r.current.read()
	}
	if r.err != nil {
		return nil, r.err
	}
	r.current, r.err = r.part()
	return r.current, r.err
}

func (r *Reader) part() (*Part, error) {
	if r.next == r.header.parts() {
		return nil, r.end()
	}
	head := make([]byte, 4+8)
	if err := r.read(head); err != nil {
		return nil, err
	}
	shard, size := binary.BigEndian.Uint32(head), binary.BigEndian.Uint64(head[4:])
	if shard != r.next {
		return nil, damaged("found shard %d where shard %d was expected", shard, r.next)
	}
	if size > MaxPartBytes {
		return nil, damaged("%d bytes of shard %d", size, shard)
	}
	p := &Part{Size: int64(size), reader: r, sum: sha256.New(), buf: make([]byte, min(size, chunkBytes))}
	p.sum.Write(head)
	return p, nil
}

// Part is one shard's snapshot in a backup.
type Part struct {
	Size int64 // in bytes

	reader *Reader
	sum    hash.Hash
	buf    []byte
	offset int64
}

// Chunk returns the next bytes, which are valid until the next call. It returns none at the end. Only then has the
// checksum been verified, so the caller must not act on the part earlier.
func (p *Part) Chunk() (chunk []byte, err error) {
	r := p.reader
	if r.err == nil && r.current == p {
		chunk, r.err = p.read()
	}
	return chunk, r.err
}

func (p *Part) read() ([]byte, error) {
	r := p.reader
	if p.offset == p.Size {
		return nil, p.verify()
	}
	chunk := p.buf[:min(p.Size-p.offset, chunkBytes)]
	if err := r.read(chunk); err != nil {
		return nil, fmt.Errorf("%w in shard %d", err, r.next)
	}
	p.sum.Write(chunk)
	p.offset += int64(len(chunk))
	return chunk, nil
}

func (p *Part) verify() error {
	r := p.reader
	stored := make([]byte, sumBytes)
	if err := r.read(stored); err != nil {
		return err
	}
	if !bytes.Equal(stored, p.sum.Sum(nil)) {
		return damaged("checksum mismatch in shard %d", r.next)
	}
	r.current = nil
	r.next++
	return nil
}

func (r *Reader) end() error {
	marker := make([]byte, 4)
	if err := r.read(marker); err != nil {
		return err
	}
	if binary.BigEndian.Uint32(marker) != endMarker {
		return damaged("no end marker after the last shard")
	}
	sum, stored := r.checksum.Sum(nil), make([]byte, sumBytes)
	if err := r.read(stored); err != nil {
		return err
	}
	if !bytes.Equal(stored, sum) {
		return damaged("file checksum mismatch")
	}
	if n, err := io.ReadFull(r.raw, marker[:1]); n > 0 || !errors.Is(err, io.EOF) {
		if n > 0 || err == nil {
			return damaged("unexpected data after the end marker")
		}
		return err
	}
	return io.EOF
}
