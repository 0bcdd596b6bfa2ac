package node

import (
	"slices"
	"sync"

	"github.com/tidwall/btree"

	"github.com/assent-tx/assent/internal/shard"
	"github.com/assent-tx/assent/internal/txn"
	"github.com/assent-tx/assent/internal/txnid"
)

// index has the transactions of a shard in order of ids, by state and by service, so that a
// page costs what is on it, however many are retained. It stands beside the shard's loop,
// which only notes what has changed:
//
//	loop --note--> news --fold--> lists <--page-- clients
//
// The loop notes before it answers anybody: who was told of a transaction finds it.
type index struct {
	mu   sync.Mutex // never held for long: the loop takes it
	news []shard.Listed
	anew bool // the news begin with all that there is

	reading  sync.Mutex // of what follows; taken before mu
	elder    func(a, b *txn.Txn) bool
	lists    map[listName]*btree.BTreeG[*txn.Txn]
	changing map[txnid.ID]shard.Listed // those that may come to stand elsewhere: open ones, open hazards, the outbox
	spare    []shard.Listed
}

// listName names one of the lists. A transaction is in those of its state, in those of hazards
// while it has an open one, and in those of the outbox while it has actions there.
type listName struct {
	service string // empty: of all services
	state   txn.Status
}

// Lists that go by something else than the state.
const (
	inHazard txn.Status = 0
	inOutbox            = txn.Aborted + 1
)

// eachList names the lists that a transaction belongs into.
func eachList(l *shard.Listed, f func(listName)) {
	states := append(make([]txn.Status, 0, 3), l.Status)
	if l.Marked {
		states = append(states, inHazard)
	}
	if l.Posted {
		states = append(states, inOutbox)
	}
	for _, state := range states {
		f(listName{"", state})
		for i := range l.Branches {
			f(listName{l.Branches[i].Service, state})
		}
	}
}

const (
	foldNews = 4 << 10 // as many are sorted in beside the loop, also if nobody reads
	maxNews  = 16 * foldNews
)

func newIndex(elder func(a, b *txn.Txn) bool) *index { return &index{anew: true, elder: elder} }

func elder(a, b *txn.Txn) bool { return a.ID.Less(b.ID) }

// note takes what has changed, from the loop. It says whether it is time to fold.
func (x *index) note(news []shard.Listed) bool {
	if len(news) == 0 {
		return false
	}
	x.mu.Lock()
	before := len(x.news)
	x.news = append(x.news, news...)
	now := len(x.news)
	x.mu.Unlock()
	if now > maxNews { // whoever folds does not keep up
		x.fold()
	}
	return before < foldNews && now >= foldNews
}

// reset takes all that there is, from the loop.
func (x *index) reset(all []shard.Listed) {
	x.mu.Lock()
	x.news, x.anew = all, true
	x.mu.Unlock()
	x.fold()
}

// fold sorts the news in.
func (x *index) fold() {
	x.reading.Lock()
	defer x.reading.Unlock()
	x.sortIn()
}

func (x *index) sortIn() {
	x.mu.Lock()
	news, anew := x.news, x.anew
	x.news, x.anew = x.spare, false
	x.mu.Unlock()
	if anew {
		x.lists, x.changing = map[listName]*btree.BTreeG[*txn.Txn]{}, map[txnid.ID]shard.Listed{}
	}
	done := make(map[txnid.ID]struct{}, len(news))
	for i := range slices.Backward(news) { // most have come further since: only the last word counts
		l := &news[i]
		if _, ok := done[l.ID]; !ok {
			done[l.ID] = struct{}{}
			x.put(l)
		}
	}
	clear(news) // nothing forgotten is held here
	x.spare = nil
	if cap(news) <= maxNews {
		x.spare = news[:0]
	}
}

func (x *index) put(l *shard.Listed) {
	if old, ok := x.changing[l.ID]; ok {
		delete(x.changing, l.ID)
		x.remove(&old)
	} else if l.Txn == nil {
		x.forget(l.ID)
	}
	if l.Txn == nil {
		return
	}
	eachList(l, func(name listName) {
		list := x.lists[name]
		if list == nil {
			list = btree.NewBTreeGOptions(x.elder, btree.Options{NoLocks: true})
			x.lists[name] = list
		}
		list.Set(l.Txn)
	})
	if !l.Status.Ended() || l.Marked || l.Posted || l.Unrecorded {
		x.changing[l.ID] = *l
	}
}

func (x *index) remove(l *shard.Listed) {
	eachList(l, func(name listName) {
		list := x.lists[name]
		if list == nil {
			return // two branches at one service
		}
		if list.Delete(l.Txn); list.Len() == 0 {
			delete(x.lists, name)
		}
	})
}

// forget removes one that has ended.
func (x *index) forget(id txnid.ID) {
	for _, state := range []txn.Status{txn.Committed, txn.Aborted} {
		if list := x.lists[listName{state: state}]; list != nil {
			if t, ok := list.Get(&txn.Txn{ID: id}); ok {
				x.remove(&shard.Listed{Txn: t, Status: state, Branches: t.Branches})
				return
			}
		}
	}
}

// page returns at most limit transactions of some states behind an id, the eldest first or
// the newest first. Of those that have not ended only what never changes may be read.
func (x *index) page(service string, states []txn.Status, after txnid.ID, limit int, newestFirst bool) []*txn.Txn {
	x.reading.Lock()
	defer x.reading.Unlock()
	x.sortIn()
	var found []*txn.Txn
	begin := &txn.Txn{ID: after}
	for _, state := range states {
		list := x.lists[listName{service, state}]
		if list == nil {
			continue
		}
		left := limit
		take := func(t *txn.Txn) bool {
			if t.ID != after {
				found = append(found, t)
				left--
			}
			return left > 0
		}
		switch {
		case !newestFirst:
			list.Ascend(begin, take)
		case after.IsZero():
			list.Reverse(take)
		default:
			list.Descend(begin, take)
		}
	}
	slices.SortFunc(found, func(a, b *txn.Txn) int {
		if a.ID.Less(b.ID) != newestFirst {
			return -1
		}
		return 1
	})
	return found[:min(limit, len(found))]
}

// open counts the transactions that have a branch at each service and have not ended.
func (x *index) open(services []string) []int {
	x.reading.Lock()
	defer x.reading.Unlock()
	x.sortIn()
	open := make([]int, len(services))
	for i, name := range services {
		for state := txn.Active; state <= txn.Aborted; state++ {
			if list := x.lists[listName{name, state}]; list != nil && !state.Ended() {
				open[i] += list.Len()
			}
		}
	}
	return open
}
