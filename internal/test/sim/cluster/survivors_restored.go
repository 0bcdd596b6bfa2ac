package cluster

import (
	"github.com/assent-tx/assent/internal/core/shard"
	"github.com/assent-tx/assent/internal/core/txn"
	"github.com/assent-tx/assent/internal/protocol/txnid"
	"github.com/assent-tx/assent/internal/test/sim"
)

// restored is a cluster of one node that was restored from survivors. It has no faults, and its own time. Its
// participants start as copies of the old cluster's, which stands still meanwhile.
type restored struct {
	sim.World
	old     *Cluster
	drivers []*sim.Driver
	rows    map[row]sim.Outcome // those that have changed since the copy
}

type row struct {
	service string
	id      txnid.ID
}

const (
	restoredTerm = 1 << 32
	// settleUs is how long a restored cluster may take to end its transactions and release their locks.
	settleUs = 600_000_000
)

// runRestored runs the states until they have nothing left to do, and audits the outcomes.
func runRestored(old *Cluster, states []*txn.State) {
	r := &restored{World: sim.NewWorld(old.w.Seed, 11, old.w.Lines), old: old, rows: map[row]sim.Outcome{}}
	for i, st := range states {
		r.start(uint32(i), uint32(len(states)), st)
	}
	for !r.quiet() {
		if !r.Next() || r.NowUs() > settleUs {
			text := ""
			for _, d := range r.drivers {
				text += d.Shard.String()
			}
			r.Fail("the restored cluster does not finish its work:\n%s", text)
		}
	}
	for i, st := range states {
		for _, id := range st.LiveIDs() {
			r.audit(old.groups[i], r.drivers[i].Shard.State().Get(id))
		}
	}
}

func (r *restored) start(index, shards uint32, st *txn.State) {
	var d *sim.Driver
	applied := st.Applied()
	d = sim.NewDriver(&r.World, sim.Host{
		Propose: func(entry []byte) {
			d.Later(100, func() {
				applied++
				if err := d.Shard.Apply(d.Time(), applied, restoredTerm, entry); err != nil {
					r.Fail("restored shard %d: %v", index, err)
				}
				if err := d.Shard.State().Check(); err != nil {
					r.Fail("restored shard %d: %v\n%s", index, err, d.Shard)
				}
				d.Flush()
			})
		},
		Call: func(c *shard.Call) { d.Later(r.UpTo(2_000), func() { d.Step(r.serve(c)) }) },
		Send: func(m *shard.Message) { d.Later(r.UpTo(2_000), func() { r.drivers[m.To].Step(m) }) },
	})
	d.AheadMs = r.old.w.NowUs() / 1000
	r.drivers = append(r.drivers, d)
	cfg := shard.DefaultConfig()
	cfg.Shard, cfg.Shards, cfg.Node, cfg.Cluster, cfg.Incarnation = index, shards, "restored", [16]byte{1}, 2
	d.Start(cfg, snapshotOf(st))
	d.Step(&shard.Lead{Term: restoredTerm})
}

func (r *restored) quiet() bool {
	for _, d := range r.drivers {
		if st := d.Shard.State(); !d.Shard.Leading() || st.Live() > 0 || st.LockOwners() > 0 {
			return false
		}
	}
	return true
}

func (r *restored) row(service string, id txnid.ID) sim.Outcome {
	if outcome, changed := r.rows[row{service, id}]; changed {
		return outcome
	}
	return r.old.w.Row(service, id)
}

// serve responds like a participant that has lost its unprepared work.
func (r *restored) serve(c *shard.Call) *shard.CallDone {
	if c.Phase == shard.PhaseExecute {
		r.Fail("the restored cluster executes a step of %s", c.ID)
	}
	answer, next := r.row(c.Service, c.ID).Told(c.Phase)
	if answer == shard.Indefinite {
		answer = shard.VoteYes
		if c.Executed > 0 || c.Own {
			answer = shard.VoteNo
		}
		next = sim.Voted(answer, c.OnePhase)
	}
	r.rows[row{c.Service, c.ID}] = next
	return &shard.CallDone{ID: c.ID, Branch: c.Branch, Phase: c.Phase, Attempt: c.Attempt, Term: c.Term, Response: answer}
}

// audit checks a transaction that the restored cluster has ended. It is nil if it has been forgotten, and so was no hazard.
func (r *restored) audit(g *group, t *txn.Txn) {
	if t == nil {
		return
	}
	if g.decidedOtherwise(t) && !t.Hazard() {
		r.Fail("%s is %s after the restore and not before, but is no hazard", t.ID, t.Status)
	}
	for i := range t.Branches {
		service := t.Branches[i].Service
		switch outcome := r.row(service, t.ID); {
		case outcome == sim.Prepared:
			r.Fail("%s stays prepared at %s after the restore", t.ID, service)
		case t.Abort == nil && (outcome == sim.RolledBack || outcome == sim.Refused) && t.Branches[i].Status != txn.BranchReadOnly:
			r.Fail("the restored cluster has committed half of %s: it is %s at %s", t.ID, outcome, service)
		case t.Abort != nil && outcome == sim.Committed && !t.Hazard():
			r.Fail("%s has aborted after the restore, and is committed at %s, but is no hazard", t.ID, service)
		}
	}
}
