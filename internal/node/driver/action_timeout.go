package driver

import (
	"github.com/assent-tx/assent/internal/core/shard"
	"github.com/assent-tx/assent/internal/core/txn"
)

// actionTimeouts implements shard.ActionTimeouts.
type actionTimeouts struct{ d *Driver }

func (t actionTimeouts) ActionTimeoutUs(service, action string) int64 {
	return t.d.registry.Load().actionTimeoutUs(service, action)
}

// actionTimeoutUs returns the longest timeout that an instance has registered for an action, or 0.
func (reg *registry) actionTimeoutUs(service, action string) (us int64) {
	if e := reg.find(service); e != nil {
		for _, instance := range e.service.EachInstance() {
			if a := instance.Action(action); a != nil {
				us = max(us, int64(a.TimeoutMs)*1000)
			}
		}
	}
	return us
}

// allowanceMs returns what a transaction's default timeout needs for one attempt of each action that runs before the decision.
func (reg *registry) allowanceMs(branches []txn.BeginBranch) uint32 {
	var us int64
	for i := range branches {
		if a := branches[i].Action; a != nil && a.Kind == txn.Undoable {
			us += reg.actionTimeoutUs(branches[i].Service, a.Name)
		}
	}
	return uint32(min(us, shard.MaxAllowanceUs) / 1000)
}
