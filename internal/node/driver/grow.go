package driver

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"

	"github.com/assent-tx/assent/internal/core/txn"
)

// A Driver's number of shards never changes. Once shard 0 has applied GROW, the Driver hands the seeds to the node, which
// stores them and restarts.

// seedHandover is the state of that handover.
type seedHandover struct {
	outgrown chan struct{} // closed when the node must restart
	target   atomic.Uint32 // the number of shards with which it must restart, or 0
	atCut    atomic.Bool   // this process has had the state of shard 0 that GROW left
	settled  atomic.Bool   // every shard has had a leader since

	pending bool       // shard 0's loop only: outgrown has yet to be closed
	seeds   *txn.Seeds // shard 0's loop only, until outgrown is closed
}

// Outgrown returns a channel that is closed when the node must restart with more shards.
func (d *Driver) Outgrown() <-chan struct{} { return d.handover.outgrown }

// LoggedShards returns the cluster's number of shards. It exceeds Shards once this process has applied GROW.
func (d *Driver) LoggedShards() uint32 { return max(d.cfg.Shards, d.handover.target.Load()) }

// Seeds returns the first states of all shards, and may be called once Outgrown is closed. The result is nil if a snapshot
// has skipped GROW, or if the replica has diverged.
func (d *Driver) Seeds() *txn.Seeds { return d.handover.seeds }

// SyncHistory makes the archive durable. It fails if the archive cannot be written, or drops a record meanwhile.
func (d *Driver) SyncHistory(ctx context.Context) error {
	store := d.cfg.History
	if store == nil {
		return nil
	}
	dropped := store.Counts().Dropped
	if err := store.Sync(ctx); err != nil {
		return err
	}
	if failure := store.Status().Failure; failure != "" {
		return fmt.Errorf("the history cannot be written: %s", failure)
	}
	if store.Counts().Dropped > dropped {
		return errors.New("the history is dropping records")
	}
	return nil
}

// Growing reports whether GROW is applied, but some shard has not been seen with a leader. Until then, a quorum may lack
// that shard's seed, and GROW must stay in the log.
func (d *Driver) Growing() bool {
	g := &d.handover
	if g.target.Load() > 0 {
		return true
	}
	if !g.atCut.Load() || g.settled.Load() {
		return false
	}
	for _, r := range d.runners {
		if !r.health().Leading && (d.cfg.LedElsewhere == nil || !d.cfg.LedElsewhere(r.idx)) {
			return true
		}
	}
	g.settled.Store(true)
	return false
}

// noteGrowth follows each batch of entries and each restored snapshot, before the log can take the next snapshot.
func (r *runner) noteGrowth() {
	st, g := r.sh.State(), &r.d.handover
	if r.idx > 0 || st.Cut().Index == 0 {
		return
	}
	seeds := st.TakeSeeds()
	if seeds != nil || st.Term() == st.Cut().Term {
		g.atCut.Store(true)
	}
	if r.sh.Outgrown() && g.target.Swap(st.Shards()) == 0 {
		g.seeds, g.pending = seeds, true
	}
	if seeds != nil { // most transactions have left the shard without an effect
		r.handleReady()
		r.index.reset(r.sh.ListEntries())
	}
}

// handOverSeeds lets the node restart once the replica has compared its state with the hashes in the log. The archive
// must have received the transactions that the shard forgot before GROW.
func (r *runner) handOverSeeds() {
	g := &r.d.handover
	if r.idx > 0 || !g.pending || r.comparison.Load().Pending || r.unrecorded != nil {
		return
	}
	g.pending = false
	if r.sh.IsSetAside() {
		g.seeds = nil
		if r.d.cfg.Peers == nil { // no leader could fill the new groups, so leave the directory as it is
			return
		}
	}
	close(g.outgrown)
}
