package steady

import (
	"maps"
	"slices"

	"github.com/assent-tx/assent/internal/core/txn"
	"github.com/assent-tx/assent/internal/protocol/txnid"
	"github.com/assent-tx/assent/internal/test/sim"
)

// backup is the state of the coordinator and its participants at one instant, taken under load.
type backup struct {
	shards   [][]byte
	applied  []uint64 // by shard
	services []serviceBackup
	ends     map[txnid.ID][2]int // by job: how many services had committed and rolled back
}

type serviceBackup struct {
	rows  map[txnid.ID]sim.Outcome
	below []txnid.ID
	using map[string][]*job
}

// backUp takes a backup and restores it later, after more transactions have run.
func (w *world) backUp() {
	b := &backup{ends: map[txnid.ID][2]int{}}
	for _, n := range w.nodes {
		if n.Shard == nil { // a backup needs every node to be up
			w.At(second, w.backUp)
			return
		}
		if n.Shard.State().Live() > 0 {
			w.Hit(BackedUpWithOpen)
		}
		b.shards = append(b.shards, n.snapshot())
		b.applied = append(b.applied, n.Shard.State().Applied())
	}
	for i, s := range w.services {
		b.services = append(b.services, serviceBackup{maps.Clone(s.rows), slices.Clone(s.below), map[string][]*job{}})
		for group, jobs := range s.using { // order does not matter: groups are independent
			b.services[i].using[group] = slices.Clone(jobs)
		}
	}
	for id, j := range w.jobs { // order does not matter: jobs are independent
		b.ends[id] = [2]int{j.committed, j.rolledBack}
	}
	w.At(min(30*second, w.opt.CalmUs/2), func() { w.restore(b) })
}

// restore starts a new incarnation of the cluster from a backup, as after a total loss. The fencing tokens
// that participants have seen are not rewound, because all new tokens must be greater.
func (w *world) restore(b *backup) {
	w.Hit(Restored)
	w.Hit(Restarted)
	w.incarnation++
	expireMs := w.nodes[0].Time().WallMs // the clock of the machine that runs the restore
	for _, n := range w.nodes {
		if n.Time().WallMs < expireMs {
			w.audit.slowedUs = w.NowUs()
		}
		n.stop()
	}
	for i, s := range w.services {
		s.rows, s.below, s.using = b.services[i].rows, b.services[i].below, b.services[i].using
	}
	for id, j := range w.jobs { // order does not matter: jobs are independent
		j.committed, j.rolledBack = b.ends[id][0], b.ends[id][1]
		j.unsure = j.unsure || !j.over
	}
	disks, err := txn.RestoreSnapshots(txn.RestoreOptions{Cluster: clusterID, Incarnation: w.incarnation, ExpireMs: expireMs}, b.shards...)
	if err != nil {
		w.Fail("restore: %v", err)
	}
	for i, n := range w.nodes {
		n.disk, n.applied, n.term = disks[i], b.applied[i], uint64(w.incarnation-1)<<32
		w.At(100*ms, func() {
			if w.away != i && n.Shard == nil {
				n.start()
			}
		})
	}
}
