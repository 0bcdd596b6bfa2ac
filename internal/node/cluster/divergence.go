package cluster

import (
	"slices"
	"time"

	"github.com/assent-tx/assent/internal/core/txn"
)

// Each replica reports the hashes of its state in its node's status, until the log has a hash for that point. A shard's leader
// counts the voters' reports, and logs the hash of the majority. A report never becomes false, so a late status does no harm.
// Learners, older versions and replicas that are set aside count for neither side.
//
// A replica that is set aside remains a Raft voter, and may even be elected: it may be the only live voter with the latest
// entries. It then passes those entries on, and transfers the leadership.

func (c *Cluster) watchDivergence() {
	r := c.running.Load()
	tick := time.NewTicker(c.cfg.StatusEvery)
	defer tick.Stop()
	wasDisputed := make([]bool, r.driver.Shards())
	for {
		changed := c.changes()
		for i := range r.driver.Shards() {
			if r.driver.Comparison(i).SetAside {
				c.standAside(r, i)
			}
			agreed, disputed := c.tally(r, i)
			if agreed.Index > 0 {
				r.driver.LogHash(i, agreed)
			}
			if disputed && !wasDisputed[i] {
				c.log.Error("STATE DIVERGED: the voters have different states, and no majority agrees yet", "shard", i, "hint", "follow assent status")
			}
			wasDisputed[i] = disputed
		}
		select {
		case <-tick.C:
		case <-changed:
		case <-c.ctx.Done():
			return
		}
	}
}

// snapshotAfterVerdicts has a leader take one snapshot for each replica that is set aside. The replica's replacement then starts
// from the leader's state. From an older snapshot or the first entry, every replacement could repeat the divergence.
func (c *Cluster) snapshotAfterVerdicts() {
	type replica struct {
		member string
		shard  uint32
	}
	r := c.running.Load()
	tick := time.NewTicker(c.cfg.BalanceEvery)
	defer tick.Stop()
	done := map[replica]bool{}
	for {
		select {
		case <-tick.C:
		case <-c.ctx.Done():
			return
		}
		for i := range r.driver.Shards() {
			for _, m := range r.log.Group(i).Members() {
				if !r.driver.Shard(i).Leading || done[replica{m.Member, i}] || !c.isSetAside(r, m.Member, i) {
					continue
				}
				err := r.log.RenewSnapshot(i)
				if err != nil {
					c.log.Debug("the snapshot for a replacement failed; will retry", "shard", i, "error", err)
				}
				done[replica{m.Member, i}] = err == nil
			}
		}
	}
}

// tally is txn.Tally for a shard that this node leads. For any other shard it returns zero values.
func (c *Cluster) tally(r *running, shard uint32) (agreed txn.PointHash, disputed bool) {
	if !r.driver.Shard(shard).Leading {
		return agreed, false
	}
	voters := r.log.Voters(shard)
	reports := make([][]txn.PointHash, len(voters))
	for i, member := range voters {
		if member == c.self.Member {
			reports[i] = r.driver.Comparison(shard).Hashes
		} else if s, up := c.statusOf(member); up {
			reports[i] = decodeHashes(s.shard(shard).Hashes)
		}
	}
	return txn.Tally(reports)
}

func encodeHashes(hashes []txn.PointHash) (reports []hashReport) {
	for _, h := range hashes {
		reports = append(reports, hashReport{h.Index, h.Hash[:]})
	}
	return reports
}

func decodeHashes(reports []hashReport) (hashes []txn.PointHash) {
	for _, report := range reports {
		h := txn.PointHash{Index: report.Index}
		copy(h.Hash[:], report.Hash)
		hashes = append(hashes, h)
	}
	return hashes
}

// standAside notes that this node has diverged, and transfers the shard's leadership if this node has it.
func (c *Cluster) standAside(r *running, shard uint32) {
	if r.log.Group(shard).Leader() == c.self.Member {
		if _, err := c.transferLeadership(shard, ""); err != nil {
			c.log.Debug("leadership was not transferred", "shard", shard, "error", err)
		}
	}
	c.mergeNotes(r, notes{Diverged: []string{c.self.Member}})
}

// isSetAside reports whether a member's replica of a shard is set aside, as far as this node knows.
func (c *Cluster) isSetAside(r *running, member string, shard uint32) bool {
	if member == c.self.Member {
		return r.driver.Comparison(shard).SetAside
	}
	s, _ := c.statusOf(member)
	return s.shard(shard).SetAside
}

// allSetAside reports whether a shard has no voter left that may lead.
func (c *Cluster) allSetAside(r *running, shard uint32) bool {
	voters := r.log.Voters(shard)
	return len(voters) > 0 && !slices.ContainsFunc(voters, func(m string) bool { return !c.isSetAside(r, m, shard) })
}

const allSetAsideText = "every replica of shard %d has diverged, so none may lead"

// StateObjection returns why the state of this node's replicas should stop a rollout, or "". The node must be ready.
// Only the comparisons of its start are awaited, so that the gate of a running node stays open.
func (c *Cluster) StateObjection() (objection string) {
	for i := range c.Shards() {
		switch r := c.running.Load(); {
		case r.driver.Comparison(i).SetAside:
			return "a replica on this node has diverged, and is set aside"
		case r.driver.Comparison(i).Owed && !r.wasCompared.Load():
			objection = "a replica on this node is still comparing its state with the logged hash"
		}
	}
	if r := c.running.Load(); r != nil && objection == "" {
		r.wasCompared.Store(true)
	}
	return objection
}
