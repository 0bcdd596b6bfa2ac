package shard

import (
	"github.com/assent-tx/assent/internal/core/txn"
	"github.com/assent-tx/assent/internal/protocol/refusal"
)

// refusalAt returns the detail of a service's refusal, with a validated position, or 0, in place of the one that it has named.
func refusalAt(ev *CallDone, position refusal.Position) refusal.Detail {
	detail := ev.Detail
	detail.Position = position
	return detail
}

// refusedOperation returns the position of the operation that a service has refused, or 0 if that is unknown. The call
// carried the operations in [first, end). If it carried only one operation, the service need not name the position. A
// conflict with another transaction also yields 0, because no operation is at fault.
func refusedOperation(ev *CallDone, first, end int) refusal.Position {
	switch {
	case ev.Retryable:
	case end-first == 1:
		return refusal.At(first)
	case ev.Position >= refusal.At(first) && ev.Position < refusal.At(end):
		return ev.Position
	}
	return 0
}

// refusedPrepare returns the position of the operation that caused a no vote, or 0 if that is unknown.
func refusedPrepare(b *txn.Branch, ev *CallDone) refusal.Position {
	if b.Own {
		return 0
	}
	return refusedOperation(ev, 0, int(b.Count))
}

// actionPosition returns the position of branch i among the actions of its service. Checks do not count.
func actionPosition(t *txn.Txn, i int) refusal.Position {
	index := 0
	for j := range i {
		if b := &t.Branches[j]; b.Service == t.Branches[i].Service && b.Action != nil && b.Action.Kind != txn.Check {
			index++
		}
	}
	return refusal.At(index)
}
