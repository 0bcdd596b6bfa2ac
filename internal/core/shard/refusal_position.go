package shard

import (
	"github.com/assent-tx/assent/internal/core/txn"
	"github.com/assent-tx/assent/internal/protocol/refusal"
)

// refusedOperation returns the position of the operation that a service has refused, given that the call carried the
// operations from first up to, but not including, end. If the call had only one operation, the service need not name
// it. A conflict is not the fault of any operation.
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

// refusedPrepare is refusedOperation for a no vote.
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
		if b := &t.Branches[j]; b.Service == t.Branches[i].Service && b.Act != nil && b.Act.Kind != txn.Check {
			index++
		}
	}
	return refusal.At(index)
}
