package lock

import "github.com/assent-tx/assent/internal/protocol/txnid"

// Needs returns the locks that an owner holds, and the locks that it has requested but does not hold yet. Neither list
// is normalized by Normalize.
func (t *Table) Needs(owner txnid.ID) (held, pending []Need) {
	c := t.claims[owner]
	if c == nil {
		return nil, nil
	}
	for i := range c.parts() {
		p := c.partAt(i)
		for j := range p.slots {
			switch s := &p.slots[j]; {
			case j >= int(p.next):
				pending = append(pending, Need{Key: s.key, Mode: s.mode})
			case s.node != nil:
				held = append(held, Need{Key: s.key, Mode: s.mode})
			}
		}
	}
	return held, pending
}
