package txn

import "strings"

// This file counts a service's pending messages by order key, so that a leader can limit a key's share of the outbox. The
// counts are derived from the transactions, and no rule of Apply reads them.

// pendingMessages is the number of some messages, and the size of their payloads.
type pendingMessages struct{ count, bytes int }

// countOrdered adds to the counts of each key in order, a value of Action.Order. The amounts may be negative.
func (v *serviceEntry) countOrdered(order string, count, bytes int) {
	if v.byOrderKey == nil {
		v.byOrderKey = map[string]pendingMessages{}
	}
	for key := range strings.SplitSeq(order, OrderSeparator) {
		if p := v.byOrderKey[key]; p.count+count == 0 {
			delete(v.byOrderKey, key)
		} else {
			v.byOrderKey[key] = pendingMessages{p.count + count, p.bytes + bytes}
		}
	}
}

// OrderKeyUse is the part of a service's outbox in this shard that has one order key.
type OrderKeyUse struct {
	OutboxUse
	Key string // without the service's name
	// Memory is that of the whole transactions that wait for the key, with their results. A transaction is charged to only
	// one of its messages, so Memory is at least that of the key's own messages.
	Memory int64
}

// OrderKeyUses returns the current use of each order key of an encoded BEGIN or ENLIST. It omits keys without pending
// messages, and may repeat a key.
func (s *State) OrderKeyUses(command []byte) (list []OrderKeyUse) {
	eachAction(command, func(service string, a *Action, _ []byte) {
		v := s.serviceEntries[service]
		if v == nil {
			return
		}
		for key := range strings.SplitSeq(a.Order, OrderSeparator) {
			if p, pending := v.byOrderKey[key]; pending {
				use := OutboxUse{Service: service, Actions: p.count, Bytes: p.bytes}
				own := int64(p.count*(branchBytes+actionBytes+messageBytes+orderBytes+orderKeyUseBytes) + p.bytes)
				list = append(list, OrderKeyUse{use, key, max(own, s.memory.byOrderKey[serviceOrderKey{service, key}])})
			}
		}
	})
	return list
}
