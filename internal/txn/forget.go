package txn

import (
	"slices"

	"github.com/assent-tx/assent/internal/mutant"
	"github.com/assent-tx/assent/internal/txnid"
)

// Ended transactions are kept in the order of their end, and forgotten in that order. An id
// that is forgotten is expired for ever: it never begins again. Ids that were made just now
// must not be, so a transaction whose id is too new to expire is set aside until it no longer
// is, and holds nobody back:
//
//	end --> done --FORGET--> aside, while its id is too new --FORGET--> forgotten
//
// Expired are all ids up to the watermark W, and some spans above it: ids of a clock that was
// ahead, while those of right clocks go on below. A span is joined to W when the leader's clock
// has been beyond it for some time.

const (
	// joinMs: a gap between expired ids that is no wider has no ids of its own.
	joinMs = 60_000
	// settleMs is for how long the clock must have been beyond a wider gap.
	settleMs = 20 * 60 * 1000
	// sagaMs is for how long the outcome of a transaction of actions alone is kept: its client may come
	// back as late as that. maxSagas are.
	sagaMs   = 24 * 60 * 60 * 1000
	maxSagas = 100_000
	// maxSpans above W; of more the lowest are joined.
	maxSpans = 64
)

// past reports whether new ids of that time are expired.
func (s *State) past(ms uint64) bool { return ms <= s.watermark || isIn(s.expiredAbove, ms) }

// Past reports whether an id can begin no more, unless it has a record.
func (s *State) Past(id txnid.ID) bool { return s.past(id.UnixMs()) }

// Expired reports whether the id has no record and can never get one.
func (s *State) Expired(id txnid.ID) bool {
	if mutant.On("expired-id-begins") {
		return false
	}
	return s.Past(id) && s.txns[id] == nil
}

// expire makes ids of that time expired.
func (s *State) expire(ms uint64) {
	if s.level < LevelClocks {
		s.watermark = max(s.watermark, ms)
		return
	}
	if s.past(ms) {
		return
	}
	s.expiredAbove = addTo(s.expiredAbove, ms)
	s.join()
}

// join closes the gaps that no new id can fall into.
func (s *State) join() {
	kept := s.expiredAbove[:0]
	last := &s.watermark
	for i, p := range s.expiredAbove {
		if s.closes(*last, p.from) || len(kept) == 0 && len(s.expiredAbove)-i > maxSpans {
			*last = max(*last, p.to)
			continue
		}
		kept = append(kept, p)
		last = &kept[len(kept)-1].to
	}
	s.expiredAbove = kept
}

func (s *State) closes(from, to uint64) bool {
	if to+WatermarkLagMs <= s.wallMs {
		return from == 0 || to-from <= joinMs || to+settleMs <= s.wallMs
	}
	return from > s.wallMs+closeMs && to-from <= joinMs
}

// mayExpire reports whether no new id is as old as that. New ones are of about the present,
// by wall time, or by log time where that is far ahead.
func (s *State) mayExpire(ms uint64) bool { return mayExpire(ms, s.wallMs, s.nowMs) }

func mayExpire(ms, wallMs, logMs uint64) bool {
	return ms+WatermarkLagMs <= wallMs || ms > wallMs+closeMs && ms+WatermarkLagMs <= logMs
}

// ForgetStep is how many records one FORGET looks at. If it has done as many there may be more.
const ForgetStep = 1 << 12

func (s *State) applyForget(c Forget) {
	var n uint32
	if s.level < LevelClocks {
		n = s.forgetByLogTime(c)
	} else {
		n = s.forget(c)
	}
	s.emit(Effect{Kind: EffectForgetDone, Token: uint64(n)})
}

func (s *State) forget(c Forget) (n uint32) {
	for i := range s.aside {
		for q := &s.aside[i]; n < ForgetStep && len(*q) > 0 && s.mayExpire((*q)[0].ID.UnixMs()); n++ {
			s.drop(q.pop())
		}
	}
	for ; n < ForgetStep && s.sagaDue(s.nowMs); n++ {
		s.letGo(s.sagas.pop())
	}
	for taken := uint32(0); n < ForgetStep; n++ {
		t := s.done.front()
		if t == nil || taken >= c.Count && t.endedLogMs > c.EndedBeforeMs {
			break
		}
		s.done.pop()
		taken++
		s.letGo(t)
	}
	return n
}

// letGo forgets a transaction, or sets it aside until its id may expire.
func (s *State) letGo(t *Txn) {
	switch ms := t.ID.UnixMs(); {
	case s.mayExpire(ms):
		s.drop(t)
	case ms > s.wallMs+closeMs: // these wait for log time
		s.aside[1].push(t)
	default:
		s.aside[0].push(t)
	}
}

func (s *State) drop(t *Txn) {
	if !mutant.On("forget-without-watermark") {
		s.expire(t.ID.UnixMs())
	}
	delete(s.txns, t.ID)
	delete(s.withSettledBranch, t.ID)
	s.owedBytes -= t.owedBytes()
	s.emit(Effect{Kind: EffectForgotten, ID: t.ID})
}

// forgetByLogTime is the rule of the levels before.
func (s *State) forgetByLogTime(c Forget) (n uint32) {
	for remaining := s.done.len(); n < ForgetStep && remaining > 0; remaining-- {
		t := s.done.front()
		if n >= c.Count && t.EndedMs > c.EndedBeforeMs || !s.mayForget(t, s.nowMs) {
			break
		}
		s.done.pop()
		if t.ID.UnixMs()+WatermarkLagMs > s.nowMs {
			s.done.push(t)
			continue
		}
		s.drop(t)
		n++
	}
	return n
}

// mayForget reports whether the watermark can be raised to the transaction's id.
// An id from a clock that was ahead is passed over instead, so that it neither
// raises W to the present nor keeps others from being forgotten.
func (s *State) mayForget(t *Txn, nowMs uint64) bool {
	return t.ID.UnixMs()+WatermarkLagMs <= nowMs || t.ID.UnixMs() > t.EndedMs
}

// CanForget reports whether a FORGET at that wall time would do something for what has ended
// first: forget it, or set it aside because its id is ahead. That it is too new is no hurry.
func (s *State) CanForget(wallMs uint64) bool {
	t := s.done.front()
	if t == nil || s.level < LevelClocks {
		return t != nil && s.mayForget(t, wallMs)
	}
	ms := t.ID.UnixMs()
	return mayExpire(ms, wallMs, s.LogMsAt(wallMs)) || ms > min(t.EndedMs, wallMs)
}

// Due reports whether a transaction that was set aside, or one of actions alone, can be forgotten at
// that wall time.
func (s *State) Due(wallMs uint64) bool {
	for _, q := range s.aside {
		if len(q) > 0 && mayExpire(q[0].ID.UnixMs(), wallMs, s.LogMsAt(wallMs)) {
			return true
		}
	}
	return s.sagaDue(s.LogMsAt(wallMs))
}

// sagaDue reports whether the saga that has ended first is kept no longer.
func (s *State) sagaDue(logMs uint64) bool {
	t := s.sagas.front()
	return t != nil && (s.sagas.len() > maxSagas || t.endedLogMs+sagaMs <= logMs)
}

// Aside counts those that are kept only until their ids may expire.
func (s *State) Aside() int { return len(s.aside[0]) + len(s.aside[1]) }

// Done counts the retained transactions that have ended, without open hazards, those aside and those of
// actions alone.
func (s *State) Done() int { return s.done.len() }

// OldestDoneMs is the log time at which the longest retained transaction ended; 0 if there is
// none.
func (s *State) OldestDoneMs() uint64 {
	if t := s.done.front(); t != nil {
		return t.endedLogMs
	}
	return 0
}

// doneQueue is a FIFO of ended transactions.
type doneQueue struct {
	items []*Txn
	head  int
}

func (q *doneQueue) len() int { return len(q.items) - q.head }

func (q *doneQueue) push(t *Txn) { q.items = append(q.items, t) }

func (q *doneQueue) front() *Txn {
	if q.len() == 0 {
		return nil
	}
	return q.items[q.head]
}

func (q *doneQueue) pop() *Txn {
	t := q.items[q.head]
	q.items[q.head] = nil
	q.head++
	if q.head > 1024 && q.head*2 > len(q.items) {
		// A fresh slice: a snapshot may still read the old one.
		q.items = append([]*Txn(nil), q.items[q.head:]...)
		q.head = 0
	}
	return t
}

// remove takes a transaction out of the middle.
func (q *doneQueue) remove(id txnid.ID) {
	if i := slices.IndexFunc(q.items[q.head:], func(t *Txn) bool { return t.ID == id }); i >= 0 {
		q.items = slices.Delete(slices.Clone(q.items[q.head:]), i, i+1) // a snapshot may still read the old one
		q.head = 0
	}
}

// byID is a binary min-heap of ended transactions.
type byID []*Txn

// remove takes a transaction out of the middle.
func (h *byID) remove(id txnid.ID) {
	if list := h.sorted(); slices.ContainsFunc(list, func(t *Txn) bool { return t.ID == id }) {
		*h = slices.DeleteFunc(list, func(t *Txn) bool { return t.ID == id }) // sorted, which is a heap
	}
}

func (h *byID) push(t *Txn) {
	*h = append(*h, t)
	a := *h
	for i := len(a) - 1; i > 0; {
		up := (i - 1) / 2
		if !a[i].ID.Less(a[up].ID) {
			break
		}
		a[i], a[up] = a[up], a[i]
		i = up
	}
}

func (h *byID) pop() *Txn {
	a := *h
	first, last := a[0], len(a)-1
	a[0], a[last] = a[last], nil
	a = a[:last]
	*h = a
	for i := 0; ; {
		l := 2*i + 1
		if l >= last {
			return first
		}
		if r := l + 1; r < last && a[r].ID.Less(a[l].ID) {
			l = r
		}
		if !a[l].ID.Less(a[i].ID) {
			return first
		}
		a[i], a[l] = a[l], a[i]
		i = l
	}
}

// sorted is a copy in order of ids: the same on every replica.
func (h byID) sorted() []*Txn {
	list := slices.Clone(h)
	slices.SortFunc(list, func(a, b *Txn) int {
		if a.ID.Less(b.ID) {
			return -1
		}
		return 1
	})
	return list
}
