package history

import (
	"context"
	"encoding/binary"
	"slices"
	"sync/atomic"

	"github.com/assent-tx/assent/internal/protocol/txnid"
	"github.com/assent-tx/assent/internal/protocol/wire"
)

// Nearly every idempotency key that is looked up is new, and proving that from the indexes takes two reads in each
// segment. So each shard has a Bloom filter of the keys that its records hold. Its size is fixed: with more keys than
// it is made for, more lookups read the indexes, and the results stay the same.
const (
	// filterBytes is shared by all shards. It has 16 bits for each record that fits into DefaultMaxBytes, at which
	// about one new key in 150 is a false positive.
	filterBytes = 16 << 20
	bitsPerKey  = 5
)

// keyFilter is a Bloom filter of terms. It may be read while the writer adds to it.
type keyFilter struct {
	words []atomic.Uint64
	added int // including the terms of deleted segments; guarded by Store.writing
}

// locate returns a term's bits, which are all in one word so that a lookup touches one cache line.
func (f *keyFilter) locate(term uint32) (word *atomic.Uint64, mask uint64) {
	mixed := uint64(term) * 0x9e3779b97f4a7c15
	for range bitsPerKey {
		mask |= 1 << (mixed >> 58)
		mixed <<= 6
	}
	return &f.words[uint64(term)*uint64(len(f.words))>>32], mask
}

// mayHave reports whether a term may have been added. A nil filter is empty.
func (f *keyFilter) mayHave(term uint32) bool {
	if f == nil {
		return false
	}
	word, mask := f.locate(term)
	return word.Load()&mask == mask
}

// addKeys adds terms to a filter, and returns it. The filter is allocated with the first term.
func (s *Store) addKeys(f *keyFilter, terms []uint32) *keyFilter {
	for _, term := range terms {
		if f == nil {
			f = &keyFilter{words: make([]atomic.Uint64, s.limits.filterWords)}
		}
		word, mask := f.locate(term)
		word.Or(mask)
		f.added++
	}
	return f
}

// noteKeys adds terms to a shard's filter. It must be called before a view has their records.
func (s *Store) noteKeys(shard uint32, terms []uint32) {
	if len(terms) > 0 {
		v := *s.views[shard].Load()
		v.keys = s.addKeys(v.keys, terms)
		s.views[shard].Store(&v)
	}
}

// refreshKeys rebuilds a shard's filter once it has many keys of deleted records, since it cannot remove them.
func (s *Store) refreshKeys(shard uint32) {
	v := *s.views[shard].Load()
	live := v.holders()
	if v.keys == nil || live > 0 && v.keys.added-live < max(len(v.keys.words), live/4) {
		return
	}
	var r reader
	defer r.close()
	var fresh *keyFilter
	for _, g := range v.segments {
		r.use(g)
		fresh = s.addKeys(fresh, r.holderTerms())
	}
	if r.err != nil { // the old filter is still correct, so keep it for another period
		v.keys.added = live
		return
	}
	v.keys = fresh
	s.views[shard].Store(&v)
}

// holders returns the number of records that hold an idempotency key.
func (v *view) holders() (n int) {
	for _, g := range v.segments {
		n += int(g.Holders)
	}
	return n
}

// holderTerms returns the terms of the keys that the segment's records hold.
func (r *reader) holderTerms() []uint32 {
	if !r.sealed {
		return r.holders
	}
	terms := make([]uint32, r.Holders)
	for i := range terms {
		terms[i] = binary.LittleEndian.Uint32(r.entry(r.tables.holders, i))
	}
	return terms
}

// KeyLookup is the result of FindKey.
type KeyLookup struct {
	Holder *Record // nil if the archive has none
	// Through is the number of the latest record that the lookup has covered.
	Through uint64
	// Blocked says why a key that was not found must not be used yet, or is empty.
	Blocked string
}

// BlocksKeys reports whether FindKey would block a new key of the shard at present.
func (s *Store) BlocksKeys(shard uint32) bool { return s.blocked(shard, s.views[shard].Load()) != "" }

func (s *Store) blocked(shard uint32, v *view) string {
	switch h := s.health.Load(); {
	case h.full || h.failure != "": // it is losing records, and would lose this key's too
		return "its disk is nearly full or cannot be written"
	case slices.ContainsFunc(v.gaps(shard, s.cfg.Refills), func(g wire.Gap) bool { return g.Refilling }):
		return "it lacks records that other nodes may have"
	}
	return ""
}

// FindKey looks for the transaction that holds an owner's idempotency key. It does not wait for the writer, so the
// caller must account for the records after Through.
func (s *Store) FindKey(ctx context.Context, shard uint32, owner, key string) (found KeyLookup, err error) {
	wanted := term(termHolder, owner, key)
	absent := func(v *view) KeyLookup {
		return KeyLookup{Through: v.latest.Number, Blocked: s.blocked(shard, v)}
	}
	if v := s.current(shard); !v.keys.mayHave(wanted) {
		return absent(v), nil
	}
	err = s.readWritten(shard, func(v *view, r *reader) {
		found = absent(v)
		for _, g := range slices.Backward(v.segments) { // most duplicates are recent
			if g.Holders == 0 {
				continue
			}
			r.use(g)
			if ctx.Err() != nil {
				r.fail(ctx.Err())
			}
			found.Holder = r.holder(wanted, owner, key)
			if found.Holder != nil || r.err != nil {
				return
			}
		}
	})
	return found, err
}

// holder returns the segment's record that holds a key with the given term, or nil.
func (r *reader) holder(term uint32, owner, key string) *Record {
	c := r.candidates([]uint32{term}, txnid.ID{}, highestID)
	for i := c.from; i < c.to; i++ {
		_, position := c.at(i)
		if record, _ := r.record(position); record != nil && record.HoldsKey && record.Transaction.Owner == owner && record.Transaction.IdempotencyKey == key {
			return record
		}
	}
	return nil
}
