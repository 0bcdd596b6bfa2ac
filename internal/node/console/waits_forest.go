package console

import (
	"cmp"
	"slices"
	"time"

	"github.com/assent-tx/assent/internal/core/lock"
	"github.com/assent-tx/assent/internal/protocol/wire"
)

// forest is the wait-for graph reduced to trees: each waiting transaction is the child of one transaction
// that blocks it.
type forest struct {
	roots []*waiter // sorted by the number of blocked transactions, largest first
	byID  map[string]*waiter
}

// waiter is a transaction that waits for a lock or blocks another transaction.
type waiter struct {
	ID      string
	Lock    *wire.Lock // the lock that it waits for, or nil
	Since   time.Time  // when it began to wait or, if it is not waiting, when it began
	Behind  int        // number of descendants
	InCycle bool       // it waits for one of its descendants, and was made a root to break the cycle

	parent   *waiter
	children []*waiter
	walk     int
}

func forestOf(locks []wire.Lock) forest {
	f := forest{byID: map[string]*waiter{}}
	var all []*waiter
	get := func(h *wire.LockHolder) *waiter {
		w := f.byID[h.Transaction]
		if w == nil {
			w = &waiter{ID: h.Transaction, Since: h.Age}
			f.byID[w.ID], all = w, append(all, w)
		}
		return w
	}
	for i := range locks {
		l := &locks[i]
		line := slices.Concat(l.Holders, l.Waiters)
		for at := len(l.Holders); at < len(line); at++ {
			w := get(&line[at])
			w.Lock, w.Since = l, cmp.Or(line[at].Since, w.Since)
			if h := firstConflict(&line[at], line[:at]); h != nil {
				w.parent = get(h)
			}
		}
	}
	// Break cycles. Shards are read one after another, so a cycle can appear even without a deadlock.
	for i, w := range all {
		for ; w != nil && w.walk == 0; w = w.parent {
			w.walk = i + 1
		}
		if w != nil && w.walk == i+1 {
			w.parent, w.InCycle = nil, true
		}
	}
	top := &waiter{}
	for _, w := range all {
		parent := cmp.Or(w.parent, top)
		parent.children = append(parent.children, w)
	}
	top.countBlocked()
	f.roots = top.children
	return f
}

// firstConflict returns the first other transaction in ahead whose lock mode conflicts with that of w, or nil.
func firstConflict(w *wire.LockHolder, ahead []wire.LockHolder) *wire.LockHolder {
	wanted, _ := lock.ParseMode(w.Mode)
	for i := range ahead {
		if mode, _ := lock.ParseMode(ahead[i].Mode); ahead[i].Transaction != w.Transaction && !lock.Compatible(wanted, mode) {
			return &ahead[i]
		}
	}
	return nil
}

func (w *waiter) countBlocked() {
	for _, c := range w.children {
		c.countBlocked()
		w.Behind += 1 + c.Behind
	}
	slices.SortStableFunc(w.children, func(a, b *waiter) int { return cmp.Compare(b.Behind, a.Behind) })
}

// waitsAt reports whether w or one of its descendants waits for a lock at the service. If key is not empty,
// the lock must be for that key.
func (w *waiter) waitsAt(service, key string) bool {
	if l := w.Lock; l != nil && l.Service == service && (key == "" || key == cmp.Or(l.Key, wire.WholeService)) {
		return true
	}
	return slices.ContainsFunc(w.children, func(c *waiter) bool { return c.waitsAt(service, key) })
}
