package cluster

import (
	"context"
	"slices"
	"time"

	"github.com/assent-tx/assent/internal/wire"
)

// Vitals tell how every member is, in order of their ids. They need no leader.
func (c *Cluster) Vitals(context.Context) ([]wire.Vitals, error) {
	r := c.running.Load()
	if r == nil {
		return nil, notStarted()
	}
	members := append(c.others(r), c.self.Member)
	slices.Sort(members)
	list := make([]wire.Vitals, len(members))
	for i, m := range members {
		list[i] = c.heardVitals(r, m)
	}
	return list, nil
}

// heardVitals are those that a member's status tells.
func (c *Cluster) heardVitals(r *running, member string) wire.Vitals {
	var last heard
	c.mu.Lock()
	if h := c.heard[member]; h != nil {
		last = *h
	}
	c.mu.Unlock()
	if member == c.self.Member {
		last = heard{status: c.ownStatus(r), at: time.Now()}
	}
	v := wire.Vitals{Member: member, Name: nameOf(member), Heard: last.at, DiskLow: last.status.Low}
	for _, s := range last.status.Shards {
		v.Shards = append(v.Shards, wire.ReplicaVitals{Shard: s.Shard, Leading: s.Leading && c.up(member), Applied: s.Applied})
	}
	return v
}
