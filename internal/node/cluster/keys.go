package cluster

import (
	"context"
	"time"

	"github.com/assent-tx/assent/internal/node/driver"
	"github.com/assent-tx/assent/internal/node/history"
	"github.com/assent-tx/assent/internal/protocol/wire"
)

// This file has what the nodes must agree on to keep idempotency keys for their period: the period itself, whether a
// quorum has room for more keys, the keys that a node lacks, and the acceptance of a loss.

// watchKeysEvery is how often the members' periods and room are passed to the local shards.
const watchKeysEvery = 250 * time.Millisecond

var (
	acceptLossCall = driverCall("accept-loss", func(d *driver.Driver, ctx context.Context, shard uint32) (bool, error) {
		return true, d.AcceptLossAt(ctx, shard)
	}).clientWrite()
	// keysCall is sent to any member. It returns a key file that covers the end of the range.
	keysCall = driverCall("history-keys", func(d *driver.Driver, _ context.Context, q recordsAt) ([]byte, error) {
		if d.History() == nil || q.Shard >= d.Shards() || d.Comparison(q.Shard).SetAside {
			return nil, nil
		}
		return d.History().ReadKeys(q.Shard, q.Range.Last)
	})
)

// AcceptHistoryLoss lets every shard run unknown idempotency keys, although keys were lost.
func (c *Cluster) AcceptHistoryLoss(ctx context.Context) ([]wire.NodeHistory, error) {
	err := c.atEveryShard("some shards have accepted the loss, but shard %d may not have: %v", func(shard uint32) error {
		_, err := acceptLossCall.at(ctx, c, shard, shard)
		return err
	})
	if err != nil {
		return nil, err
	}
	return c.HistoryStatus(ctx)
}

func (c *Cluster) watchKeys() {
	r := c.running.Load()
	for r.driver.History() != nil && c.pause(watchKeysEvery) {
		for shard := range r.driver.Shards() {
			longest, complete, full := c.keyReports(r, shard)
			r.driver.ReportFullReplica(shard, full)
			logged := r.driver.KeyPeriodAt(shard)
			if logged == 0 || !r.driver.Shard(shard).Leading {
				continue
			}
			ctx, cancel := context.WithTimeout(c.ctx, inventoriesTimeout)
			// The longest period counts, so that a failover to a node with an outdated setting deletes no key.
			changed := longest > logged || longest < logged && complete
			if changed && r.driver.SetKeyPeriodAt(ctx, shard, longest) == nil { // otherwise the next round retries
				c.log.Info("the period of idempotency keys has changed", "shard", shard, "from", logged, "to", longest)
			}
			_ = r.driver.RecordInitialLossAt(ctx, shard) // the next round retries
			cancel()
		}
	}
}

// keyReports returns the longest --key-period among a shard's replicas, and whether all have reported theirs. full names
// another voter without room for keys, if so many have none that the rest are no quorum. Otherwise it is empty.
func (c *Cluster) keyReports(r *running, shard uint32) (longest time.Duration, complete bool, full string) {
	longest, complete = r.driver.History().KeyPeriod().Truncate(time.Millisecond), true
	replicas := r.log.Group(shard).Members()
	c.mu.Lock()
	defer c.mu.Unlock()
	voters, fullVoters := 0, 0
	for _, replica := range replicas {
		if replica.Voter {
			voters++
		}
		switch h := c.peers[replica.Member]; {
		case replica.Member == c.self.Member:
		case h == nil || h.status.KeyPeriodMs == 0:
			complete = false
		default:
			longest = max(longest, time.Duration(h.status.KeyPeriodMs)*time.Millisecond)
			if replica.Voter && h.status.KeysFull != "" && time.Since(h.at) < c.cfg.DownAfter {
				fullVoters++
				full = "node " + nameOf(replica.Member) + " has no " + h.status.KeysFull + " for more keys"
			}
		}
	}
	if voters-fullVoters > voters/2 { // a full follower still stores the keys, and is no worse than one that is down
		full = ""
	}
	return longest, complete, full
}

// refillKeys copies the idempotency keys that this node lacks from other members. It does not wait for the copying of
// records, because keys take a tenth of the space, and the node accepts no new key without them.
func (c *Cluster) refillKeys() {
	c.refill(&refillKind{
		missing: (*history.Store).MissingKeys, setLost: (*history.Store).SetLostKeys, hasRoom: (*history.Store).TakesKeys,
		// A member that has dropped the keys is the last resort: its key file says only that they were dropped.
		offers: []inventoryList{
			func(h *history.Inventory) []history.Range { return h.Keys },
			func(h *history.Inventory) []history.Range { return h.DroppedKeys },
		},
		fetch: (*refiller).fetchKeys,
	})
}

// fetchKeys copies a key file from a member, and reports whether it got one.
func (f *refiller) fetchKeys(member string, shard uint32, wanted history.Range) bool {
	ctx, cancel := context.WithTimeout(f.ctx, recordsTimeout)
	defer cancel()
	file, err := keysCall.send(ctx, f.Cluster, member, shard, recordsAt{shard, wanted})
	if err == nil && len(file) > 0 {
		err = f.store.FillKeys(shard, file)
	}
	if err != nil {
		f.log.Debug("failed to fetch idempotency keys", "member", member, "shard", shard, "error", err)
	}
	return err == nil && len(file) > 0 && f.pause(time.Duration(len(file))*time.Second/refillRate)
}
