package history

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"math/rand/v2"
	"os"
	"path/filepath"
	"time"

	"github.com/assent-tx/assent/internal/protocol/txnid"
)

// A segment's file of records is a sequence of frames:
//
//	checksum (4 bytes)   length (4 bytes)   the encoded record
//
// The checksum is a CRC-32C of the length and the record, seeded with the segment's random salt. So a search for
// the next intact frame of a damaged file cannot be misled by users' text, or by a block of a deleted file.
const (
	frameHeader    = 8
	maxRecordBytes = 8 << 20

	recordsSuffix = ".rec"
	indexSuffix   = ".idx"

	fileMode os.FileMode = 0o600
	dirMode  os.FileMode = 0o700
)

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// summary describes a segment's records. It is the header of a sealed segment's index.
type summary struct {
	First           uint64 // the number of the first record
	FirstMs, LastMs uint64 // when the first and the last record were archived
	MinID, MaxID    txnid.ID
	Count           uint32
	Size            uint32 // of the file of records
	Terms           uint32 // entries in the index of terms
	// NormalValues is true if the terms include the normalValue of each label. Older versions pad the header
	// with zeros here, and ignore the field.
	NormalValues bool
	// Holders is the number of records that hold an idempotency key. Older versions have none.
	Holders uint32
	// PlainKeys is true if the terms of those keys omit the owner. Up to 0.14.0, they include it.
	PlainKeys bool
}

// segment is a run of records with consecutive numbers. It is immutable once a view has it: an append publishes a
// copy, which shares the arrays of the index and extends them beyond what older copies read.
type segment struct {
	summary
	path string // without a suffix
	salt uint32

	// The index of an open segment, in the order of the records. A term is its hash << 32 | the record's position.
	ids     []txnid.ID
	offsets []uint32
	terms   []uint64
	holders []uint32   // the terms of the idempotency keys that records hold
	entries []keyEntry // of those keys, in case the records can be neither synced nor read
	written time.Time  // of the latest append
	synced  bool

	sealed bool
	index  *os.File // of a sealed segment, if there was a file descriptor to spare
}

func newSegment(dir string, first uint64) *segment {
	salt := rand.Uint32()
	return &segment{summary: summary{First: first}, salt: salt, path: filepath.Join(dir, fmt.Sprintf("%020d-%08x", first, salt))}
}

// parseSegment returns the empty segment that a file of records is named after, or nil for any other file.
func parseSegment(dir, name string) *segment {
	g := &segment{}
	if _, err := fmt.Sscanf(name, "%020d-%08x", &g.First, &g.salt); err != nil {
		return nil
	}
	base := fmt.Sprintf("%020d-%08x", g.First, g.salt)
	if name != base+recordsSuffix {
		return nil
	}
	g.path = filepath.Join(dir, base)
	return g
}

func (g *segment) last() uint64 { return g.First + uint64(g.Count) - 1 }

// memory returns the size of an open segment's index.
func (g *segment) memory() int {
	return len(g.ids)*(len(txnid.ID{})+4) + len(g.terms)*8 + len(g.holders)*4 + len(g.entries)*len(keyEntry{})
}

// diskBytes returns the space that the segment takes once it is sealed.
func (g *segment) diskBytes() uint64 {
	return blocks(uint64(g.Size)) + blocks(uint64(g.layout().pages)*pageSize)
}

// blocks rounds a file's size up to the usual allocation unit.
func blocks(size uint64) uint64 { return (size + 4095) &^ 4095 }

// note adds a record, whose frame has the given length, to the index of an open segment.
func (g *segment) note(r *Record, frameLength int) {
	if g.Count == 0 {
		g.FirstMs, g.MinID, g.MaxID, g.NormalValues, g.PlainKeys = r.ArchivedMs, r.ID, r.ID, true, true
	}
	if r.ID.Less(g.MinID) {
		g.MinID = r.ID
	}
	if g.MaxID.Less(r.ID) {
		g.MaxID = r.ID
	}
	var few [16]uint32
	for _, term := range appendTerms(few[:0], r) {
		g.terms = append(g.terms, uint64(term)<<32|uint64(g.Count))
	}
	if r.HoldsKey {
		g.holders, g.Holders = append(g.holders, r.holderTerm()), g.Holders+1
		g.entries = append(g.entries, entryOf(r))
	}
	g.ids, g.offsets = append(g.ids, r.ID), append(g.offsets, g.Size)
	g.Count, g.Size, g.Terms = g.Count+1, g.Size+uint32(frameLength), uint32(len(g.terms))
	g.LastMs = max(g.LastMs, r.ArchivedMs)
}

func appendFrame(dst []byte, salt uint32, encoded []byte) []byte {
	start := len(dst)
	dst = append(binary.LittleEndian.AppendUint32(append(dst, 0, 0, 0, 0), uint32(len(encoded))), encoded...)
	binary.LittleEndian.PutUint32(dst[start:], crc32.Update(salt, castagnoli, dst[start+4:]))
	return dst
}

// cutFrame returns the encoded record in the frame at the start of b, or nil if there is no intact frame.
func cutFrame(b []byte, salt uint32) []byte {
	if len(b) < frameHeader {
		return nil
	}
	length := binary.LittleEndian.Uint32(b[4:])
	if length == 0 || length > maxRecordBytes || int(length) > len(b)-frameHeader {
		return nil
	}
	b = b[:frameHeader+length]
	if crc32.Update(salt, castagnoli, b[4:]) != binary.LittleEndian.Uint32(b) {
		return nil
	}
	return b[frameHeader:]
}

// remove deletes the segment's files. Without its index, a file of records that is left behind is still valid.
func (g *segment) remove() error {
	return errors.Join(removeFile(g.path+indexSuffix), removeFile(g.path+recordsSuffix))
}

func removeFile(name string) error {
	if err := os.Remove(name); !errors.Is(err, os.ErrNotExist) {
		return err
	}
	return nil
}

// withFile opens a file, calls use and closes it.
func withFile(name string, flag int, use func(*os.File) error) error {
	f, err := os.OpenFile(name, flag, fileMode)
	if err != nil {
		return err
	}
	return errors.Join(use(f), f.Close())
}
