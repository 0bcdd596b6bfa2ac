package lock

import "github.com/assent-tx/assent/internal/protocol/txnid"

// Footprint returns the number of lock entries (slots) that a transaction has in memory, and the total length of their
// keys. Unlike Size, it also counts released locks. A snapshot omits released locks, so the result may differ between
// replicas.
func (t *Table) Footprint(owner txnid.ID) (slots, keyBytes int) {
	c := t.claims[owner]
	if c == nil {
		return 0, 0
	}
	return int(c.footprint.slots), int(c.footprint.keyBytes)
}

// footprint sums up the slots of a claim. The state machine reads it after every change to the owner, which is too often
// to visit the slots.
type footprint struct{ slots, keyBytes int32 }

func (f *footprint) add(p *part) {
	f.slots += int32(len(p.slots))
	for i := range p.slots {
		f.keyBytes += int32(len(p.slots[i].key))
	}
}

// measure computes the claim's footprint from its slots.
func (c *claim) measure() (f footprint) {
	for i := range c.parts() {
		f.add(c.partAt(i))
	}
	return f
}
