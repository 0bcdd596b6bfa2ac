package sim

import (
	"github.com/assent-tx/assent/internal/core/txn"
	"github.com/assent-tx/assent/internal/protocol/txnid"
)

// AuditPrepared fails the run if a service prepares a branch that the log has no record of. durable is the state after all
// committed entries of the transaction's home shard, and branch is an index.
//
// The sweeps rely on this invariant: they take such a branch as proof that the log has lost records, and leave it to an operator.
// An expired id is different, because its record has only left the shard's memory.
func (w *World) AuditPrepared(durable *txn.State, id txnid.ID, branch uint32, service string) {
	switch t := durable.Get(id); {
	case durable.Expired(id):
	case t == nil:
		w.Fail("%s prepares a branch of %s, which is not in the log", service, id)
	case int(branch) >= len(t.Branches) || t.Branches[branch].Service != service:
		w.Fail("%s prepares branch %d of %s, which the log does not have at that service", service, branch+1, id)
	}
}
