package participant

import (
	"cmp"
	"context"
	"fmt"

	"github.com/assent-tx/assent/internal/sdk/agentlink"
)

// The limit on open branches can deadlock transactions that share no key. For example, the transactions that fill one
// service all need a branch at a second service, and the reverse. No lock table sees that cycle.
//
// Wound-wait gives the oldest transaction its keys, so that transaction can finish if it also gets its branches. An agent
// therefore lets a transaction exceed the limit if it is older than all that have an open branch.
//
// No branch is ended to make room, because its client may merely be slow. So two stalls remain, which the coordinator
// reports: an even older transaction keeps its branch open, or the spare connections are used up.

// age orders transactions as the coordinator's lock tables do. It is the same under every leader and at every service.
type age struct {
	firstBeganMs uint64 // 0 if the coordinator does not send it
	transaction  string
}

// ageOf returns the age of the transaction of an execute.
func ageOf(ctx context.Context, c *Call) age {
	return age{cmp.Or(c.firstBeganMs, agentlink.FirstBegan(ctx)), c.Transaction}
}

// olderThan counts an unknown age as the oldest.
func (a age) olderThan(other age) bool {
	return cmp.Or(cmp.Compare(a.firstBeganMs, other.firstBeganMs), cmp.Compare(a.transaction, other.transaction)) < 0
}

// checkLimit returns an error if a transaction of the given age may not open a branch now. o.mu must be held.
func (o *openBranches) checkLimit(a age) error {
	if o.open < o.p.cfg.MaxOpenBranches || o.hasSpare != nil && o.isOldest(a) && o.hasSpare(o.open) {
		return nil
	}
	return fmt.Errorf("%w: %d branches are open", ErrOverloaded, o.open) // wire.ParseResponseCause knows these words
}

// isOldest reports whether it is known that no open branch belongs to an older transaction. o.mu must be held.
func (o *openBranches) isOldest(a age) bool {
	for _, b := range o.branches {
		if b.stop != nil && b.age.olderThan(a) {
			return false
		}
	}
	return a.firstBeganMs != 0
}
