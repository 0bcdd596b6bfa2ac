package txn

import (
	"bytes"
	"slices"
	"sort"
)

// A snapshot is never held in memory as a whole. A Capture points to the immutable parts of the state instead of
// copying them, and is encoded chunk by chunk. See snapshot.go for the format, and source.go for reading a snapshot in
// chunks.

const (
	// chunkBytes is the target size of a chunk. A chunk may exceed it by one ended transaction, which is never split.
	chunkBytes = 64 << 10
	// minSharedBytes is the size of the smallest payload that a Capture points to instead of copying. For a smaller
	// payload, the copy takes less memory than the reference.
	minSharedBytes = 192
)

// Capture is a frozen view of the state at one log index. The mutable state, such as the open transactions, is encoded
// when the Capture is taken. Ended transactions and payloads are immutable, so the Capture only points to them.
type Capture struct {
	head     []byte // the encoded state, without ended transactions and large payloads
	shared   sharedPayloads
	hazards  []*Txn
	done     []*Txn
	deferred [2]byID
	sagas    []*Txn
	// outbox has the ended transactions with undelivered messages, except those that are listed in hazards. The method
	// layout sorts them later, outside the shard's event loop.
	outbox []*Txn
	level  uint32
	shard  uint32
}

// Capture returns a frozen view of the state, which later calls of Apply do not change.
func (s *State) Capture() *Capture {
	clear(s.unshared)
	c := &Capture{
		// Clone the queues, since they clear their slots on pop.
		done:     slices.Clone(s.done.items[s.done.head:]),
		deferred: [2]byID{slices.Clone(s.deferred[0]), slices.Clone(s.deferred[1])},
		level:    s.level,
		shard:    s.shard,
	}
	c.head = s.appendHead(make([]byte, 0, 4096+256*s.live), &c.shared)
	if s.level >= LevelActions {
		c.sagas = slices.Clone(s.sagas.items[s.sagas.head:])
		c.outbox = s.outboxOnly()
	}
	for _, id := range s.hazards {
		c.hazards = append(c.hazards, s.txns[id])
	}
	return c
}

// State returns the state that loading the snapshot would give. It is much quicker, because it shares the ended
// transactions with the Capture. The Capture must have been taken between two entries.
func (c *Capture) State() (*State, error) {
	withoutEnded := &Capture{head: c.head, shared: c.shared, level: c.level}
	s, err := decodeSnapshot(c.shard, anyShards, withoutEnded.source())
	if err != nil {
		return nil, err
	}
	for _, t := range c.hazards {
		s.hazards = append(s.hazards, t.ID)
	}
	s.done.items, s.sagas.items = slices.Clone(c.done), slices.Clone(c.sagas)
	s.deferred = [2]byID{slices.Clone(c.deferred[0]), slices.Clone(c.deferred[1])}
	var r reader
	for _, t := range slices.Concat(c.hazards, c.done, c.deferred[0], c.deferred[1], c.sagas, c.outbox) {
		s.indexEnded(t, &r)
		s.memory.add(t, 1)
	}
	if r.err != nil {
		return nil, r.err
	}
	return s.finishLoading()
}

// sharedPayloads lists the payloads that were left out of an encoding, in order.
type sharedPayloads []sharedPayload

type sharedPayload struct {
	at   int // the offset in the encoding at which data must be inserted
	data []byte
}

// bin appends the length and the bytes of v to dst. If v is long, bin appends only the length, and adds a reference to
// v to the list p. If p is nil, the bytes are always appended.
func (p *sharedPayloads) bin(dst, v []byte) []byte {
	if p == nil || len(v) < minSharedBytes {
		return bin(dst, v)
	}
	dst = uv(dst, uint64(len(v)))
	*p = append(*p, sharedPayload{len(dst), v})
	return dst
}

// A layout has the contents of a snapshot in their final order.
type layout struct {
	sections []section
	level    uint32
}

// A section consists of bytes that are already encoded, followed by ended transactions.
type section struct {
	encoded []byte
	ended   []*Txn
}

// A position is a cursor in a layout: the index of a section, and how many of that section's bytes and transactions
// have been written.
type position struct{ section, encoded, ended int }

func (c *Capture) layout() layout {
	lists := [][]*Txn{c.hazards, c.done}
	if c.level >= LevelClocks {
		lists = append(lists, c.deferred[0].sorted(), c.deferred[1].sorted())
	}
	if c.level >= LevelActions {
		inOutbox := slices.Clone(c.outbox)
		slices.SortFunc(inOutbox, func(a, b *Txn) int { return bytes.Compare(a.ID[:], b.ID[:]) })
		lists = append(lists, c.sagas, inOutbox)
	}
	sections := make([]section, 0, 2*len(c.shared)+1+len(lists))
	from := 0
	for _, p := range c.shared {
		sections = append(sections, section{encoded: c.head[from:p.at]}, section{encoded: p.data})
		from = p.at
	}
	sections = append(sections, section{encoded: c.head[from:]})
	for _, list := range lists {
		sections = append(sections, section{uv(nil, uint64(len(list))), list})
	}
	return layout{sections, c.level}
}

// chunk encodes the chunk that starts at p into buf, and advances p. It returns an empty chunk at the end of the
// snapshot.
func (l layout) chunk(buf []byte, p *position) []byte {
	buf = buf[:0]
	for len(buf) < chunkBytes && p.section < len(l.sections) {
		switch s := &l.sections[p.section]; {
		case p.encoded < len(s.encoded):
			end := min(len(s.encoded), p.encoded+chunkBytes-len(buf))
			buf = append(buf, s.encoded[p.encoded:end]...)
			p.encoded = end
		case p.ended < len(s.ended):
			buf = appendEnded(buf, s.ended[p.ended], l.level)
			p.ended++
		default:
			*p = position{section: p.section + 1}
		}
	}
	return buf
}

// Write passes the snapshot's bytes to put, in chunks that are valid only during the call.
func (c *Capture) Write(put func([]byte) error) error {
	l := c.layout()
	var p position
	for chunk := l.chunk(nil, &p); len(chunk) > 0; chunk = l.chunk(chunk, &p) {
		if err := put(chunk); err != nil {
			return err
		}
	}
	return nil
}

// source returns a Source that encodes the snapshot as it is read.
func (c *Capture) source() Source {
	l := c.layout()
	var p position
	var chunk []byte
	return func() ([]byte, error) {
		chunk = l.chunk(chunk, &p)
		return chunk, nil
	}
}

// An IndexedCapture gives random access to a snapshot's bytes without storing them: each requested range is encoded
// again. It is safe for concurrent use.
type IndexedCapture struct {
	layout layout
	starts []chunkStart
	size   int64
}

type chunkStart struct {
	offset int64
	at     position
}

// Index encodes the snapshot once, to find its size and where its chunks start.
func (c *Capture) Index() *IndexedCapture {
	x := &IndexedCapture{layout: c.layout(), starts: []chunkStart{{}}}
	var p position
	for chunk := x.layout.chunk(nil, &p); len(chunk) > 0; chunk = x.layout.chunk(chunk, &p) {
		x.size += int64(len(chunk))
		x.starts = append(x.starts, chunkStart{x.size, p})
	}
	return x
}

// Size returns the length of the snapshot in bytes.
func (x *IndexedCapture) Size() int64 { return x.size }

// Range returns n bytes from an offset between 0 and Size, or fewer if the snapshot ends first.
func (x *IndexedCapture) Range(offset, n int64) []byte {
	following := sort.Search(len(x.starts), func(i int) bool { return x.starts[i].offset > offset })
	start := x.starts[following-1]
	skip := offset - start.offset
	out := make([]byte, min(n, x.size-offset))
	var chunk []byte
	for filled := 0; filled < len(out); {
		chunk = x.layout.chunk(chunk, &start.at)
		filled += copy(out[filled:], chunk[skip:])
		skip = 0
	}
	return out
}
