package backup

import (
	"encoding/binary"

	"github.com/assent-tx/assent/internal/core/txn"
)

// A tail is a sequence of log entries. Each is its index, its term and the length of its data, as varints, and then
// the data.

// Tail writes the next shard's tail. The tails of a salvaged backup follow its last snapshot.
func (w *Writer) Tail(entries []txn.LogEntry) error {
	var b []byte
	for _, e := range entries {
		for _, n := range [...]uint64{e.Index, e.Term, uint64(len(e.Data))} {
			b = binary.AppendUvarint(b, n)
		}
		b = append(b, e.Data...)
	}
	return w.Part(int64(len(b)), func(put func([]byte) error) error { return put(b) })
}

// Tail reads the whole part as a tail.
func (p *Part) Tail() ([]txn.LogEntry, error) {
	var b []byte
	for {
		chunk, err := p.Chunk()
		if err != nil {
			return nil, err
		}
		if len(chunk) == 0 {
			return decodeTail(b)
		}
		b = append(b, chunk...)
	}
}

func decodeTail(b []byte) (entries []txn.LogEntry, err error) {
	for len(b) > 0 {
		var e txn.LogEntry
		var length uint64
		for _, field := range [...]*uint64{&e.Index, &e.Term, &length} {
			var n int
			if *field, n = binary.Uvarint(b); n <= 0 {
				return nil, damaged("a tail ends within the header of an entry")
			}
			b = b[n:]
		}
		if length > uint64(len(b)) {
			return nil, damaged("a tail ends within entry %d", e.Index)
		}
		e.Data, b = b[:length], b[length:]
		entries = append(entries, e)
	}
	return entries, nil
}
