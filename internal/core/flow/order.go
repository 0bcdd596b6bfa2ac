package flow

import (
	"container/list"
	"math/bits"
	"slices"
)

// This file orders the waiting calls of one class. Calls with the same action and similar timeouts form a line, which is
// served in order of arrival. So are several lines, except that an earlier deadline goes first if its timeout is much
// shorter, or half used up.

// muchShorter is the ratio of timeouts from which one overtakes the other. A client that waits for its responses sends more
// when it goes first, and only a call with time to spare can afford that.
const muchShorter = 3

// timeoutBits is the precision with which lines tell timeouts apart. It bounds the number of lines.
const timeoutBits = 3

type lineKey struct {
	action string
	// timeoutMs is the transactions' timeout, rounded down to its leading bits.
	timeoutMs uint32
	// retries keeps the retries after a 429 apart, so that a first attempt in their class can use a pass of the throttle.
	retries bool
	// aside is true for the calls that an overload has set aside. They get only the slots that no other line can use, and
	// the newest goes first, since it has the most time left.
	aside bool
}

// TimeoutClass returns the same number for timeouts that are similar enough to share a backlog.
func TimeoutClass(timeoutMs uint32) int { return bits.Len32(timeoutMs) }

// line is never empty. Its elements are of type T, oldest first.
type line[T Scheduled] struct {
	key   lineKey
	calls list.List
}

func (l *line[T]) oldest() T { return l.calls.Front().Value.(T) } //nolint:forcetypeassert // the list holds nothing else
func (l *line[T]) newest() T { return l.calls.Back().Value.(T) }  //nolint:forcetypeassert // the list holds nothing else

// next returns the line's candidate for a slot. Under a throttle that is the newest call: it has the most time left for
// retries, and one customer's job then cannot keep later customers waiting.
func (l *line[T]) next(nowUs int64, lane *Lane[T]) T {
	if l.key.aside || lane.newestGoesFirst(nowUs, l.oldest().call()) {
		return l.newest()
	}
	return l.oldest()
}

// lines holds the waiting calls of one class.
type lines[T Scheduled] struct {
	all     []*line[T]
	waiting int
}

func (ls *lines[T]) find(key lineKey) *line[T] {
	for _, l := range ls.all {
		if l.key == key {
			return l
		}
	}
	return nil
}

func (ls *lines[T]) add(call T) {
	var key lineKey
	c := call.call()
	if c.limited() {
		ms := uint32(c.TimeoutUs / 1000)
		dropped := max(TimeoutClass(ms)-timeoutBits, 0)
		key = lineKey{action: c.Action, timeoutMs: ms >> dropped << dropped, retries: c.Failures > 0}
	}
	if c.OvertakesUs > 0 {
		ls.setAside(key, c.OvertakesUs)
	}
	ls.push(call, key)
}

// setAside sets aside the calls from before a time that share a backlog with those of a line.
func (ls *lines[T]) setAside(like lineKey, beforeUs int64) {
	for _, l := range slices.Clone(ls.all) {
		if l.key.aside || l.key.action != like.action || TimeoutClass(l.key.timeoutMs) != TimeoutClass(like.timeoutMs) {
			continue
		}
		aside := l.key
		aside.aside = true
		for l.calls.Len() > 0 && l.oldest().call().QueuedUs < beforeUs {
			call := l.oldest()
			ls.remove(call)
			ls.push(call, aside)
		}
	}
}

func (ls *lines[T]) push(call T, key lineKey) {
	l := ls.find(key)
	if l == nil {
		l = &line[T]{key: key}
		ls.all = append(ls.all, l)
	}
	c := call.call()
	c.line = key
	c.element = l.calls.PushBack(call)
	ls.waiting++
}

func (ls *lines[T]) remove(call T) {
	c := call.call()
	l := ls.find(c.line)
	l.calls.Remove(c.element)
	ls.waiting--
	if l.calls.Len() == 0 {
		ls.all = slices.DeleteFunc(ls.all, func(other *line[T]) bool { return other == l })
	}
}

// appendTo appends every call to a slice.
func (ls *lines[T]) appendTo(calls []T) []T {
	for _, l := range ls.all {
		for e := l.calls.Front(); e != nil; e = e.Next() {
			calls = append(calls, e.Value.(T)) //nolint:forcetypeassert // the list holds nothing else
		}
	}
	return calls
}

// rank is a line's claim to the next slot. A higher rank goes first.
type rank uint8

const (
	blocked  rank = iota // its next call may not start
	setAside             // see lineKey
	busy
	quiet // its action has few slots, so that it must not wait for an action that has the rest
)

// next returns the call that goes first, if any may start.
func (ls *lines[T]) next(nowUs int64, lane *Lane[T]) (call T, ok bool) {
	var earliest, oldest T
	best := blocked
	for _, l := range ls.all {
		call := l.next(nowUs, lane)
		c := call.call()
		switch r := lane.rankOf(nowUs, c); {
		case r > best:
			best, earliest, oldest = r, call, call
		case r == best && r != blocked:
			if c.DeadlineUs < earliest.call().DeadlineUs {
				earliest = call
			}
			if c.QueuedUs < oldest.call().QueuedUs {
				oldest = call
			}
		}
	}
	if best != blocked && overtakes(nowUs, earliest.call(), oldest.call()) {
		return earliest, true
	}
	return oldest, best != blocked
}

// overtakes reports whether a call goes ahead of an older one with a later deadline.
func overtakes(nowUs int64, c, older *Call) bool {
	if c.Overloaded { // its line never empties, and would keep all others waiting until their deadlines are as close
		return false
	}
	return muchShorter*c.TimeoutUs <= older.TimeoutUs || 2*(c.DeadlineUs-nowUs) < c.TimeoutUs
}
