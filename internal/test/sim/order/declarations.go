package order

import (
	"bytes"
	"slices"

	"github.com/assent-tx/assent/internal/core/shard"
	"github.com/assent-tx/assent/internal/core/txn"
	"github.com/assent-tx/assent/internal/protocol/reason"
	"github.com/assent-tx/assent/internal/protocol/txnid"
	"github.com/assent-tx/assent/internal/test/sim"
)

// declaring is a service whose instances register different declarations, deregister and expire. Its
// transactions derive their locks from copies of the registry that may be stale.
const declaring = "shop"

func (w *world) startDeployments() {
	w.every(700*ms, w.deploy)
	w.every(250*ms, w.useDeclarations)
}

func (w *world) deploy() {
	instance := sim.Pick(w.Dice, "", "a", "b", "c")
	w.once(txnid.ID{}, func(token shard.Token) shard.Event {
		if w.Chance(30) {
			return &shard.RemoveInstance{Token: token, Service: declaring, Instance: instance}
		}
		declarations := []byte(sim.Pick(w.Dice, "", "1", "2", "3"))
		return &shard.PutService{
			Token:   token,
			Service: &txn.Service{Name: declaring, Instance: instance, CommitURL: "http://" + instance, Operations: declarations},
		}
	}, nil)
}

func (w *world) useDeclarations() {
	if v := w.logs[0].state.Service(declaring); v != nil {
		w.registries = append(w.registries[max(len(w.registries)-5, 0):], v)
	}
	if len(w.registries) == 0 {
		return
	}
	j := &job{id: w.newID(), timeoutMs: patientMs, registry: sim.Pick(w.Dice, w.registries...)}
	w.jobs, w.byID[j.id] = append(w.jobs, j), j
	begin := txn.AppendBegin(nil, &txn.Begin{ID: j.id, TimeoutMs: j.timeoutMs, Branches: []txn.BeginBranch{
		{Service: declaring, Generation: j.registry.Generation, Version: j.registry.Version, Ops: [][]byte{[]byte("1")}},
	}})
	w.once(j.id, func(token shard.Token) shard.Event {
		return &shard.Submit{Token: token, ID: j.id, Begin: begin, Wait: shard.WaitNone}
	}, func(reply *shard.Reply) {
		if reply.Err != nil && reply.Err.Code == reason.UnknownService {
			w.Hit(staleDeclarations)
		}
	})
}

// auditDeclarations checks a transaction that begins against all that are open: the one with the later version
// must apply every declaration that the other's operations may come from.
func (w *world) auditDeclarations(j *job) {
	if j.registry == nil {
		return
	}
	if len(j.registry.Retired) > 0 {
		w.Hit(retiredApplied)
	}
	for _, other := range w.jobs {
		// A backup's registry may be older than its other shards, and so not know their declarations.
		if t := w.home(other.id).state.Get(other.id); other.registry == nil || other.lost || t == nil || t.Status.Ended() {
			continue
		}
		earlier, later := other.registry, j.registry
		if later.Version < earlier.Version {
			earlier, later = later, earlier
		}
		applied := slices.Concat(later.Declarations(), later.Retired)
		for _, d := range earlier.Declarations() {
			if len(d) > 0 && !slices.ContainsFunc(applied, func(o []byte) bool { return bytes.Equal(o, d) }) {
				w.Fail("%s and %s are open under versions %d and %d, and only one has the locks of declaration %s",
					j.id, other.id, earlier.Version, later.Version, d)
			}
		}
	}
}
