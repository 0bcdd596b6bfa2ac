package txn

import (
	"iter"
	"slices"
	"strings"

	"github.com/assent-tx/assent/internal/core/lock"
)

// This file maps the messages of one transaction to their order keys, and back. Here a key is the name of a queue, which
// is "service/key". The queues themselves are in order_queue.go.

// From LevelRuns on, Action.Order may have up to MaxOrderKeys distinct keys. They are joined by OrderSeparator, which no
// key can contain. Such a message is sent only when its transaction is the head of all those queues.
const (
	MaxOrderKeys   = 64
	OrderSeparator = "\n"
)

// maxSearchedMessages is the number of order keys up to which a search is cheaper than Txn.byOrderKey.
const maxSearchedMessages = 8

func (b *Branch) ordered() bool { return b.Action != nil && b.Action.Order != "" }

func (b *Branch) undelivered() bool { return b.Status == BranchOpen || b.Status == BranchInOutbox }

// HasSeveralOrderKeys reports whether the action is a message that joins more than one queue.
func (a *Action) HasSeveralOrderKeys() bool { return strings.Contains(a.Order, OrderSeparator) }

// orderKeyCount must be called only if the action has an order key.
func (a *Action) orderKeyCount() int { return 1 + strings.Count(a.Order, OrderSeparator) }

// OrderKeys returns the names of the branch's order queues.
func (b *Branch) OrderKeys() (keys []string) {
	if !b.ordered() {
		return nil
	}
	for key := range strings.SplitSeq(b.Action.Order, OrderSeparator) {
		keys = append(keys, b.Service+"/"+key)
	}
	return keys
}

// hasOrderKey reports whether key is one of OrderKeys.
func (b *Branch) hasOrderKey(key string) bool {
	if !b.ordered() || b.Service != lock.Service(key) {
		return false
	}
	order := key[min(len(b.Service)+1, len(key)):]
	for own := range strings.SplitSeq(b.Action.Order, OrderSeparator) {
		if own == order {
			return true
		}
	}
	return false
}

// Ordered reports whether the transaction has a message with an order key.
func (t *Txn) Ordered() bool { return t.tally.ordered > 0 }

// indexOrderKeys sets byOrderKey if the transaction has many messages with order keys. Each key changes its head at a time
// of its own, so without the index every such change would search all branches. The branches are final once the
// transaction has a ticket.
func (t *Txn) indexOrderKeys() {
	if t.Ticket == 0 || t.tally.ordered <= maxSearchedMessages || !t.anyBranch((*Branch).undelivered) {
		return
	}
	t.byOrderKey = map[string][]branchCount{}
	for i := range t.Branches {
		for _, key := range t.Branches[i].OrderKeys() {
			t.byOrderKey[key] = append(t.byOrderKey[key], branchCount(i))
		}
	}
}

// UndeliveredIn yields the indices of the messages with an order key that may still have to be delivered, in the order
// of their delivery.
func (t *Txn) UndeliveredIn(key string) iter.Seq[int] {
	return func(yield func(int) bool) {
		if t.Status.Ended() && !t.InOutbox() { // the index is gone
			return
		}
		if t.byOrderKey != nil {
			for _, i := range t.byOrderKey[key] {
				if t.Branches[i].undelivered() && !yield(int(i)) {
					return
				}
			}
			return
		}
		for i := range t.Branches {
			if b := &t.Branches[i]; b.undelivered() && b.hasOrderKey(key) && !yield(i) {
				return
			}
		}
	}
}

// NextIn returns the first index that UndeliveredIn yields, or -1.
func (t *Txn) NextIn(key string) int {
	for i := range t.UndeliveredIn(key) {
		return i
	}
	return -1
}

// NeedsQueue reports whether the transaction may still have to deliver a message with the given order key.
func (t *Txn) NeedsQueue(key string) bool { return t.NextIn(key) >= 0 }

// QueuedBehindOwn reports whether the message in branch i waits behind an earlier, undelivered message that shares an
// order key with it and belongs to the same transaction.
func (t *Txn) QueuedBehindOwn(i int) bool {
	return t.tally.ordered > 1 && slices.ContainsFunc(t.Branches[i].OrderKeys(), func(key string) bool {
		next := t.NextIn(key)
		return next >= 0 && next < i && t.Branches[next].Status == BranchInOutbox
	})
}
