package history

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/assent-tx/assent/internal/protocol/wire"
)

// run returns encoded records of the reader's segment, from the number first: at most count, and beyond the first
// only as many as fit into maxBytes.
func (r *reader) run(first uint64, count, maxBytes int) [][]byte {
	from := int(first - r.First)
	start := r.offset(uint32(from))
	to := firstIn(from+1, min(from+count, int(r.Count)), func(end int) bool { return int(r.offset(uint32(end+1))-start) > maxBytes })
	return r.encoded(uint32(from), uint32(to))
}

// Export returns at most count of a shard's records from the number next, or from the oldest if next is 0. It skips
// missing records and reports them, but stops before those that may still be fetched.
func (s *Store) Export(ctx context.Context, shard uint32, next uint64, count, maxBytes int) (part wire.ExportPart, err error) {
	err = s.read(ctx, shard, func(v *view, r *reader) {
		refills := s.cfg.Refills
		start, gaps := v.start(shard, refills)
		part = wire.ExportPart{Next: next, History: v.coverage(shard, refills, time.Time{})}
		switch {
		case next == 0 && len(gaps) > 0 && gaps[0].First == start.Number+1:
			return // where the archive begins is not known yet
		case next > start.Number:
		case next > 0:
			part.Skipped = []wire.Gap{
				{Shard: shard, First: next, Last: start.Number, Records: start.Number + 1 - next, Until: unixMs(start.Ms), Expired: true},
			}
			fallthrough
		default:
			part.Next = start.Number + 1
		}
		for part.Next <= v.latest.Number && r.err == nil {
			i, stored := v.find(part.Next)
			switch {
			case len(part.Records) >= count || part.Bytes >= maxBytes || len(part.Skipped) >= wire.MaxGaps:
				part.More = true
				return
			case stored:
				r.use(v.segments[i])
				exportRun(&part, r, count, maxBytes)
				continue
			}
			gap := gaps[slices.IndexFunc(gaps, func(g wire.Gap) bool { return g.Last >= part.Next })]
			if gap.Refilling {
				return
			}
			gap.First, gap.Records = part.Next, gap.Last+1-part.Next
			part.Skipped, part.Next = append(part.Skipped, gap), gap.Last+1
		}
	})
	return part, err
}

func exportRun(part *wire.ExportPart, r *reader, count, maxBytes int) {
	for _, encoded := range r.run(part.Next, count-len(part.Records), maxBytes-part.Bytes) {
		record, err := decodeRecord(encoded)
		if err != nil {
			r.fail(err)
			return
		}
		part.Records, part.Next, part.Bytes = append(part.Records, record.Transaction), part.Next+1, part.Bytes+len(encoded)
	}
}

// Inventory lists the records that a node has of one shard, and those that it would fetch. Each list is sorted, and
// has at most the newest maxRanges ranges.
type Inventory struct {
	Stored  []Range `json:"stored,omitempty"`
	Missing []Range `json:"missing,omitempty"`
	Latest  uint64  `json:"latest,omitzero"` // the latest number that its replica has reached

	// Keys are the records whose idempotency keys the node has, in segments or key files. DroppedKeys are those whose
	// keys it has given up, and MissingKeys those whose keys it would fetch.
	Keys        []Range `json:"keys,omitempty"`
	DroppedKeys []Range `json:"dropped_keys,omitempty"`
	MissingKeys []Range `json:"missing_keys,omitempty"`
}

const maxRanges = 256

// Inventories returns the inventory of each shard.
func (s *Store) Inventories() []Inventory {
	list := make([]Inventory, s.cfg.Shards)
	for shard := range list {
		v, h := s.views[shard].Load(), &list[shard]
		for _, g := range v.segments {
			h.Stored = extended(h.Stored, g.First, g.last())
		}
		for r := range v.keyRanges() {
			if r.Dropped {
				h.DroppedKeys = extended(h.DroppedKeys, r.First, r.Last)
			} else {
				h.Keys = extended(h.Keys, r.First, r.Last)
			}
		}
		if s.TakesKeys() {
			h.MissingKeys = s.MissingKeys(uint32(shard))
		}
		if s.Refills() {
			h.Missing = s.Missing(uint32(shard))
		}
		h.Latest = v.latest.Number
	}
	return list
}

// extended adds a range to a sorted list, of which it keeps the newest maxRanges. No listed range may begin later.
func extended(list []Range, first, last uint64) []Range {
	if n := len(list); n > 0 && first <= list[n-1].Last+1 {
		list[n-1].Last = max(list[n-1].Last, last)
		return list
	}
	return append(list[max(len(list)+1-maxRanges, 0):], Range{first, last})
}

// Missing returns at most the newest maxRanges gaps of a shard, sorted, whether or not they can be fetched at present.
func (s *Store) Missing(shard uint32) (missing []Range) {
	for _, gap := range s.views[shard].Load().gaps(shard, true) {
		missing = append(missing, Range{gap.First, gap.Last})
	}
	return missing[max(len(missing)-maxRanges, 0):]
}

// NewestOf returns the newest of the wanted records that a sorted list has, as one range.
func NewestOf(list []Range, wanted Range) (Range, bool) {
	for _, r := range slices.Backward(list) {
		if r.First <= wanted.Last && wanted.First <= r.Last {
			return Range{max(r.First, wanted.First), min(r.Last, wanted.Last)}, true
		}
	}
	return Range{}, false
}

// Read returns encoded records from the start of a range, for another node's Fill. It returns none if the first is
// missing, and at most about MaxPageBytes.
func (s *Store) Read(ctx context.Context, shard uint32, wanted Range) (encoded [][]byte, err error) {
	err = s.read(ctx, shard, func(v *view, r *reader) {
		encoded = nil
		if i, stored := v.find(wanted.First); stored && wanted.First <= wanted.Last {
			r.use(v.segments[i])
			encoded = r.run(wanted.First, int(min(wanted.Last, r.last())-wanted.First+1), MaxPageBytes)
		}
	})
	return encoded, err
}

var errForeign = errors.New("the records are of another shard, or out of order")

// Fill stores the records that another node's Read has returned for the number first.
func (s *Store) Fill(shard uint32, first uint64, encoded [][]byte) error {
	err := errors.New("the history takes no records from other nodes at present")
	s.change(func() {
		if s.dir == "" || !s.Refills() {
			return
		}
		a := &appender{Store: s, shard: shard}
		for i := range encoded {
			var r *Record
			if r, err = decodeRecord(encoded[i]); err == nil && (r.Number != first+uint64(i) || !s.belongsIn(shard, r)) {
				err = errForeign
			}
			if err != nil {
				break
			}
			a.add(r, encoded[i])
		}
		a.flush()
		s.counters.fetched.Add(a.stored)
		err = errors.Join(err, a.err)
	})
	return err
}

// SetLost records which of a shard's missing records no other node can supply, so that exports stop waiting for
// them. Fill still accepts them.
func (s *Store) SetLost(shard uint32, lost []Range) {
	s.change(func() {
		v := *s.views[shard].Load()
		v.lost = lost
		s.views[shard].Store(&v)
	})
}
