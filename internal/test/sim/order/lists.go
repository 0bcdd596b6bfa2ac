package order

import (
	"github.com/assent-tx/assent/internal/core/shard"
	"github.com/assent-tx/assent/internal/core/txn"
)

var (
	storedOffered = situations.New("one call stored several listed messages")
	listContinued = situations.New("a listed message passed one that fails")
)

// storeOffered lets the broker accept the messages that a call offers, up to the first that it rejects. In some runs, the
// broker takes no lists.
func (w *world) storeOffered(j *job, c *shard.Call) []shard.ListedMessage {
	if w.opt.Keys%2 == 0 {
		return nil
	}
	for i, offered := range c.Offered {
		m := j.messages[offered.Branch]
		if m.rejected {
			return c.Offered[:i]
		}
		w.Hit(storedOffered)
		w.store(m, c)
	}
	return c.Offered
}

// auditListed checks that a message that the broker has just stored passes only messages that have failed or were dropped.
func (w *world) auditListed(m *message) {
	for branch := range m.branch {
		switch other := m.job.messages[branch]; {
		case !m.listed, other == nil, !other.listed, other.received, w.messageStatus(other) != txn.BranchInOutbox:
		case other.failed:
			w.Hit(listContinued)
		default:
			w.Fail("%s was stored before %s, which is listed first", m, other)
		}
	}
}
