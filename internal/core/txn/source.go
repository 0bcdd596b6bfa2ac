package txn

// A Source returns the next chunk of a snapshot, or an empty chunk at the end. A chunk is valid only until the next call.
type Source func() ([]byte, error)

// SourceOf returns a Source for a snapshot that is in memory.
func SourceOf(snapshot []byte) Source {
	return func() ([]byte, error) {
		chunk := snapshot[:min(len(snapshot), chunkBytes)]
		snapshot = snapshot[len(chunk):]
		return chunk, nil
	}
}

// has reports whether at least n bytes remain, and makes them available in r.b.
func (r *reader) has(n int) bool { return n <= len(r.b) || r.fill(n) }

// fill reads from the source until r.b has at least n bytes, and reports whether it succeeded. n may come from a
// corrupt length field, so the buffer is not allocated in advance. It grows as bytes arrive, and never gets much larger
// than the snapshot.
func (r *reader) fill(n int) bool {
	if r.source == nil || r.err != nil {
		return false
	}
	r.window = append(r.window[:0], r.b...)
	for len(r.window) < n {
		chunk, err := r.source()
		if err != nil {
			r.b, r.err = nil, err
			return false
		}
		if len(chunk) == 0 {
			r.source = nil
			break
		}
		r.window = append(r.window, chunk...)
	}
	r.b = r.window
	return n <= len(r.b)
}

// refill lets the lock table's decoder read from the same source; see lock.Table.RestoreFrom.
func (r *reader) refill(unread []byte, n int) []byte {
	r.b = unread
	r.fill(n)
	return r.b
}
