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
	for i := range c.parts() {
		p := c.partAt(i)
		slots += len(p.slots)
		for j := range p.slots {
			keyBytes += len(p.slots[j].key)
		}
	}
	return slots, keyBytes
}
