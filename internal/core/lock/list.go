package lock

import (
	"slices"

	"github.com/assent-tx/assent/internal/protocol/txnid"
)

// Node is a copy of one node of the table, for inspection.
type Node struct {
	Key     string
	Holders []Holder // in grant order
	Waiters []Holder // in queue order, head first
}

// Holder describes a claim that holds a node or waits for it.
type Holder struct {
	Owner txnid.ID
	AtMs  uint64 // the claim's age: when the owner's first attempt began
	Mode  Mode
}

// Size returns the number of nodes that an owner holds, waits for, or has yet to request.
func (t *Table) Size(owner txnid.ID) (n int) {
	c := t.claims[owner]
	if c == nil {
		return 0
	}
	for i := range c.parts() {
		p := c.partAt(i)
		for j := range p.slots {
			// Do not count slots that were released, replaced or not needed. A table restored from a snapshot lacks
			// those slots, so the result would differ between replicas.
			if p.slots[j].node != nil || j > int(p.next) {
				n++
			}
		}
	}
	return n
}

// Held returns, in sorted order, at most limit keys that an owner holds at a service, or at all services if
// service is empty. It omits intention locks, which are only taken on behalf of the keys below them.
func (t *Table) Held(owner txnid.ID, service string, limit int) (keys []string) {
	c := t.claims[owner]
	if c == nil {
		return nil
	}
	for i := range c.parts() {
		p := c.partAt(i)
		for j := range p.next {
			s := &p.slots[j]
			explicit := s.node != nil && s.mode != IS && s.mode != IX
			if explicit && (service == "" || Service(s.key) == service) {
				keys = append(keys, s.key)
			}
		}
	}
	slices.Sort(keys)
	keys = slices.Compact(keys)
	return keys[:min(limit, len(keys))]
}

// Each calls yield for every key that is held or waited for, in no particular order, until yield returns false.
// The table may change between calls. A key that is present throughout is visited exactly once.
func (t *Table) Each(yield func(key string, waiters int) bool) {
	for key, n := range t.nodes { // order does not matter: the caller sorts
		if !yield(key, int(n.waiting.total())) {
			return
		}
	}
}

// At returns the node of a key that is held or waited for, even if only in intention modes.
func (t *Table) At(key string) (Node, bool) {
	n := t.nodes[key]
	if n == nil {
		return Node{}, false
	}
	return Node{Key: key, Holders: n.holders.all(), Waiters: n.queue.all()}, true
}

func (l *list) all() []Holder {
	var all []Holder
	for s := l.head; s != nil; s = s.next {
		all = append(all, Holder{Owner: s.claim.owner, AtMs: s.claim.ageMs, Mode: s.mode})
	}
	return all
}
