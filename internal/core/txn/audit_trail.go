package txn

import (
	"fmt"
	"slices"
	"strings"
)

// The trail has an entry for each change, so settling 600 branches adds 600 entries. If they evicted the oldest entries,
// one form would erase the reasons for all earlier settlements. So a full trail makes room within the largest bulk
// action: it folds one entry into the next, which then counts both. Only the subject of the folded entry is lost.
//
// The log does not say which changes belong together, because a bulk action may be a script's loop. They are
// recognized by their operator, their reason and their times.

const (
	// MaxAudited is the number of entries that are kept for each AuditAction. The limit is per action so that frequent
	// operations do not evict rare ones.
	MaxAudited = 500
	// BulkGapMs is the longest time between two changes of one bulk action.
	BulkGapMs = 60_000
)

// AuditEntry is an entry of the audit trail. It is immutable.
type AuditEntry struct {
	Audit
	Number uint64 // sequence number within the shard, starting at 1
	AtMs   uint64
	Folded uint64 // the number of earlier changes to other subjects that this entry also stands for
}

// AuditTrail returns a copy of the audit trail, oldest entry first.
func (s *State) AuditTrail() []*AuditEntry { return slices.Clone(s.trail) }

func (s *State) addToTrail(a Audit, atMs uint64) { s.keepInTrail(AuditEntry{Audit: a, AtMs: atMs}) }

// keepInTrail appends an entry with the next number, and then enforces MaxAudited.
func (s *State) keepInTrail(added AuditEntry) {
	added.Number = 1
	oldest, alike := 0, 0
	for i, e := range slices.Backward(s.trail) {
		added.Number = max(added.Number, e.Number+1)
		if e.Action == added.Action {
			oldest = i
			alike++
		}
	}
	s.trail = append(s.trail, &added)
	if alike < MaxAudited {
		return
	}
	evicted := oldest
	if f := s.largestBulk(added.Action); f.pairs > 0 {
		into := *s.trail[f.second]
		into.Folded += 1 + s.trail[f.first].Folded
		s.trail[f.second], evicted = &into, f.first
	}
	s.trail = slices.Delete(s.trail, evicted, evicted+1)
}

// bulk describes the entries that differ only in their subjects and times. Its positions are indexes of State.trail.
type bulk struct {
	latest        int
	pairs         int // the number of entries that follow their predecessor within BulkGapMs
	first, second int // the oldest such pair
}

// largestBulk returns the bulk with the most pairs among the entries of an action. It has none if nothing can be folded.
func (s *State) largestBulk(action AuditAction) (largest bulk) {
	if s.level < LevelBulkAudit || !action.OfTransaction() {
		return largest
	}
	bulks := map[Audit]bulk{}
	for i, e := range s.trail {
		if e.Action != action {
			continue
		}
		key := e.Audit
		key.Subject = ""
		b, seen := bulks[key]
		if seen && e.AtMs <= s.trail[b.latest].AtMs+BulkGapMs {
			if b.pairs == 0 {
				b.first, b.second = b.latest, i
			}
			b.pairs++
		}
		b.latest = i
		bulks[key] = b
		if b.pairs > largest.pairs {
			largest = b
		}
	}
	return largest
}

func (s *State) appendTrail(dst []byte) []byte {
	dst = uv(dst, uint64(len(s.trail)))
	for _, e := range s.trail {
		dst = uv(uv(appendAudit(dst, &e.Audit), e.Number), e.AtMs)
		if s.level >= LevelBulkAudit {
			dst = uv(dst, e.Folded)
		}
	}
	return dst
}

func (s *State) restoreTrail(r *reader, version byte) {
	for n := r.count(len(auditNames)*MaxAudited, "entries of the trail"); n > 0 && r.err == nil; n-- {
		e := &AuditEntry{Audit: r.audit(), Number: r.uint(), AtMs: r.uint()}
		if version >= snapshotVersion20 {
			e.Folded = r.uint()
		}
		s.trail = append(s.trail, e)
	}
}

func (s *State) printTrail(b *strings.Builder) {
	for _, e := range s.trail {
		what := strings.Join(strings.Fields(e.Action.String()+" "+e.Subject+" "+e.Detail), " ")
		if e.Folded > 0 {
			what += fmt.Sprintf(" and %d more", e.Folded)
		}
		fmt.Fprintf(b, "audit %d %s%s %q\n", e.Number, what, by(e.By), e.Reason)
	}
}
