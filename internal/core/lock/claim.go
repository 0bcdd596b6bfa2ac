package lock

import (
	"errors"
	"fmt"
	"sort"
	"strings"

	"github.com/assent-tx/assent/internal/protocol/txnid"
)

// A claim is all the locks that one transaction, the owner, holds or has requested in this table. It has one part for
// the first lock set, and one more part for each later step. Only the last part may wait.
type claim struct {
	owner txnid.ID
	// ageMs is the time at which the owner's first attempt began. The older claim has the smaller value.
	ageMs uint64
	// The embedded part is the first set of locks that the transaction requested. grown has the sets of its later steps,
	// and is nil until Extend adds one.
	part
	grown *growth
	// footprint equals the result of measure.
	footprint footprint
}

// growth is the additional state of a transaction that has requested more locks after its first set (see Table.Extend).
type growth struct {
	// parts are the transaction's lock sets after the first, in request order. It is never empty.
	parts []*part
	// held indexes all the locks that the transaction holds, including those of its first lock set, by key.
	held map[string]*slot
	// partsAt has, for each service, the elements of parts that requested locks there.
	partsAt map[string][]*part
}

// A part is the set of locks that one call to Claim or Extend requested, with one slot for each lock. (It is unrelated
// to txn.LockPart.) A slot stays in the part, with a nil node, if its lock was released, was replaced by an upgrade, or
// was unnecessary because another lock of the transaction covered it.
type part struct {
	// slots are in strictly ascending key order. They never move in memory, since nodes point to them.
	slots []slot
	// next is in [0, len(slots)]. The slots before it have been granted, the slot at next is waiting, and those
	// after it have not been requested.
	next int32
	// index is scratch space in which AppendSnapshot keeps the claim's position in the snapshot. Only a claim's first
	// part uses it.
	index int32
}

// older reports whether c is older than the other claim. If the ages are equal, the claim with the smaller owner id is older.
func (c *claim) older(than *claim) bool {
	if c.ageMs != than.ageMs {
		return c.ageMs < than.ageMs
	}
	return c.owner.Less(than.owner)
}

func (c *claim) last() *part {
	if c.grown != nil {
		return c.grown.parts[len(c.grown.parts)-1]
	}
	return &c.part
}

func (p *part) done() bool { return int(p.next) == len(p.slots) }

func (c *claim) granted() bool { return c.last().done() }

// waitsAt reports whether s is the claim's waiting request.
func (c *claim) waitsAt(s *slot) bool { return !c.granted() && s == c.outstanding() }

// outstanding returns the claim's waiting request. The claim must be waiting.
func (c *claim) outstanding() *slot {
	p := c.last()
	return &p.slots[p.next]
}

// parts returns the number of lock sets that the transaction has requested, including the first.
func (c *claim) parts() int {
	if c.grown == nil {
		return 1
	}
	return 1 + len(c.grown.parts)
}

func (c *claim) partAt(i int) *part {
	if i == 0 {
		return &c.part
	}
	return c.grown.parts[i-1]
}

// grow extends the claim with the lock set of a further step.
func (c *claim) grow(p *part) {
	if c.grown == nil {
		c.grown = &growth{held: make(map[string]*slot, len(c.slots)+len(p.slots)), partsAt: map[string][]*part{}}
		for i := range c.slots {
			if s := &c.slots[i]; s.node != nil {
				c.grown.held[s.key] = s
			}
		}
	}
	c.grown.parts = append(c.grown.parts, p)
	for i := range p.slots {
		service := Service(p.slots[i].key)
		if parts := c.grown.partsAt[service]; len(parts) == 0 || parts[len(parts)-1] != p {
			c.grown.partsAt[service] = append(parts, p)
		}
	}
}

// find returns the index of the part's slot for key, and whether there is one.
func (p *part) find(key string) (int, bool) {
	i := sort.Search(len(p.slots), func(i int) bool { return p.slots[i].key >= key })
	return i, i < len(p.slots) && p.slots[i].key == key
}

// holds returns the transaction's granted lock on key, or nil if there is none.
func (c *claim) holds(key string) *slot {
	if c.grown != nil {
		return c.grown.held[key]
	}
	if i, ok := c.find(key); ok && i < int(c.next) && c.slots[i].node != nil {
		return &c.slots[i]
	}
	return nil
}

// missingMode returns the mode that the transaction must request to get the lock s, given the locks that it already holds.
// needed is false if its locks on the key or the key's ancestors already cover s. upgrades is true if the transaction
// already holds the key, so that the request is a lock upgrade.
func (c *claim) missingMode(s *slot) (mode Mode, upgrades, needed bool) {
	cover, covered := IS, false
	for up, ok := parent(s.key); ok; up, ok = parent(up) {
		if h := c.holds(up); h != nil {
			cover, covered = Join(cover, h.mode), true
		}
	}
	mode = s.mode
	if covered {
		mode, needed = mode.below(cover)
		if !needed {
			return 0, false, false
		}
	}
	h := c.holds(s.key)
	if h == nil {
		return mode, false, true
	}
	mode = Join(h.mode, mode)
	// A holder in mode XGuessed had locked keys below this node, but a restore from a backup has lost which ones. So
	// request the node again, and thus wait for that holder, even if this transaction's mode is strong enough. Otherwise
	// an intention lock from before the restore would let this transaction lock one of the lost keys.
	guessed := h.node.holding.present&XGuessed.bit() != 0
	return mode, true, mode != h.mode || guessed
}

// newPart creates one slot for each lock in set, which must be a result of Normalize.
func (c *claim) newPart(set []Need) part {
	p := part{slots: make([]slot, len(set))}
	for i, n := range set {
		p.slots[i] = slot{claim: c, key: n.Key, mode: n.Mode}
	}
	return p
}

// check verifies the keys, order and modes of a part.
func (p *part) check() error {
	for i := range p.slots {
		s := &p.slots[i]
		switch {
		case s.key == "":
			return errors.New("a node without a key")
		case i > 0 && p.slots[i-1].key >= s.key:
			return fmt.Errorf("%q does not sort before %q", p.slots[i-1].key, s.key)
		case !s.mode.known():
			return fmt.Errorf("%q has the unknown mode %d", s.key, s.mode)
		}
	}
	return nil
}

// link validates the transaction's first set of locks, and chains the locks of each service into a linked list.
func (c *claim) link() error {
	if err := c.check(); err != nil {
		return err
	}
	head := 0
	for i := len(c.slots) - 1; i >= 0; i-- {
		s := &c.slots[i]
		service := Service(s.key)
		if c.slots[head].key != service {
			var ok bool
			head, ok = c.find(service)
			if !ok {
				return fmt.Errorf("%q comes without a lock on its service", s.key)
			}
		}
		// The lock on the service itself ("bank") sorts before the locks on its keys ("bank/a"), and heads the service's
		// list. So no link ever points to index 0, and 0 can mark the end of a list.
		if i != head {
			s.nextOfService = c.slots[head].nextOfService
			c.slots[head].nextOfService = int32(i)
		}
	}
	return nil
}

// after returns the next lock at the same service as s in the transaction's first set of locks, or nil.
func (c *claim) after(s *slot) *slot {
	if s.nextOfService == 0 || int(s.nextOfService) >= len(c.slots) { // Abandon truncates c.slots, so an index may point past the end
		return nil
	}
	return &c.slots[s.nextOfService]
}

// eachAtService calls f for each lock that the claim holds or is waiting for at the service.
func (c *claim) eachAtService(service string, f func(s *slot)) {
	if head, ok := c.find(service); ok {
		for s := &c.slots[head]; s != nil; {
			next := c.after(s)
			if s.node != nil {
				f(s)
			}
			s = next
		}
	}
	if c.grown == nil {
		return
	}
	for _, p := range c.grown.partsAt[service] {
		// The service's keys are among those that start with its name, which are adjacent.
		for j, _ := p.find(service); j < len(p.slots) && strings.HasPrefix(p.slots[j].key, service); j++ {
			if s := &p.slots[j]; s.node != nil && Service(s.key) == service {
				f(s)
			}
		}
	}
}
