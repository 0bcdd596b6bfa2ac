package driver

import (
	"fmt"
	"slices"
	"time"

	"github.com/assent-tx/assent/internal/core/shard"
	"github.com/assent-tx/assent/internal/core/txn"
	"github.com/assent-tx/assent/internal/protocol/wire"
)

// This file keeps a replica that has diverged, or may be about to find that out, from acting on its state.

// Comparison is how far a replica has compared its state with the others.
type Comparison struct {
	SetAside bool            // the replica has contradicted a logged hash, in this run or an earlier one
	Owed     bool            // see txn.State.OwesComparison
	Hashes   []txn.PointHash // those that still need a majority; a replica that is set aside reports none
}

// Comparison describes this node's replica of a shard. The caller must not modify the result.
func (d *Driver) Comparison(shard uint32) *Comparison { return d.runners[shard].comparison.Load() }

// LogHash has a shard log the hash of its voters' majority, if this node leads it. The request may be dropped.
func (d *Driver) LogHash(at uint32, agreed txn.PointHash) {
	d.runners[at].post(new(shard.HashAgreed(agreed)))
}

// publishComparison also stores a new verdict. That write blocks the loop on purpose: no snapshot may hide the contradicted
// hash before the verdict is durable.
func (r *runner) publishComparison() {
	st, old := r.sh.State(), r.comparison.Load()
	c := Comparison{SetAside: r.sh.IsSetAside()}
	if !c.SetAside {
		c.Owed, c.Hashes = st.OwesComparison(), st.UnloggedHashes()
	}
	if c.SetAside == old.SetAside && c.Owed == old.Owed && slices.Equal(c.Hashes, old.Hashes) {
		return
	}
	if c.SetAside && r.d.cfg.RecordSetAside != nil {
		if err := r.d.cfg.RecordSetAside(r.idx); err != nil {
			r.unrecorded = fmt.Errorf("shard %d has diverged, and the node cannot record that: %w", r.idx, err)
		}
	}
	r.comparison.Store(new(c))
}

func (d *Driver) logSetAside(shard uint32, why string) {
	hint := "follow assent status"
	if d.cfg.Peers == nil {
		hint = wire.AcceptDivergedHint
	}
	d.log.Error("STATE DIVERGED: this replica is set aside, and will not lead", "shard", shard, "error", why, "hint", hint)
}

// shouldLead reports whether the log has elected this replica, and the shard has yet to take over and is allowed to.
func (r *runner) shouldLead() bool {
	return r.raft.Leading && !r.sh.Leading() && !r.sh.IsSetAside() && !r.sh.State().OwesComparison()
}

// postponeLead withdraws a proposed LEAD while the replica owes a comparison. A node is often elected before it has replayed
// its log, and would otherwise act on a state that it is still hashing. act proposes LEAD again after the comparison.
func (r *runner) postponeLead() {
	if !r.relead.IsZero() && !r.sh.Leading() && r.sh.State().OwesComparison() {
		r.step(&shard.Follow{})
		r.relead = time.Time{}
	}
}
