package cluster

import (
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/assent-tx/assent/internal/node/driver"
	"github.com/assent-tx/assent/internal/protocol/wire"
)

// vitalsTimeout limits the wait for a member that hangs but does not count as down yet.
const vitalsTimeout = 700 * time.Millisecond

// Vitals returns the health of every member, sorted by id. It works without a leader.
func (c *Cluster) Vitals(ctx context.Context) ([]wire.Vitals, error) {
	own, err := c.OwnVitals()
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, vitalsTimeout)
	defer cancel()
	r := c.running.Load()
	members := c.allMembers(r)
	list := make([]wire.Vitals, len(members))
	var all sync.WaitGroup
	for i, m := range members {
		if m == c.self.Member {
			list[i] = own
			continue
		}
		list[i] = c.vitalsFromStatus(r, m)
		if c.reachable(m) {
			all.Go(func() {
				if answer, err := vitalsCall.send(ctx, c, m, 0, true); err == nil {
					list[i] = answer
				}
			})
		}
	}
	all.Wait()
	return list, nil
}

func (c *Cluster) doVitals(context.Context, *driver.Driver, bool) (wire.Vitals, error) {
	return c.OwnVitals()
}

// OwnVitals returns the health of this node.
func (c *Cluster) OwnVitals() (wire.Vitals, error) {
	r := c.running.Load()
	if r == nil {
		return wire.Vitals{}, notStarted()
	}
	v := c.vitalsFromStatus(r, c.self.Member)
	v.Responded = true
	r.driver.AddVitals(&v)
	v.Memory = c.ownMemory(r)
	v.Disk.Size, v.Disk.Free, v.Disk.MinFree = r.log.DiskSpace()
	for _, use := range slices.Sorted(maps.Keys(c.cfg.Certificates)) {
		own := c.cfg.Certificates[use]()
		v.Certificates = append(v.Certificates, wire.Certificate{Use: use, Expires: own.Expires, Notice: own.Notice})
	}
	v.Presented = c.cfg.Presented.Due(time.Now())
	v.Unusable, v.Exposed = failingFiles(c.cfg.Files), failingFiles(c.cfg.Exposed)
	c.mu.Lock()
	v.Obstacles = c.obstacles
	c.mu.Unlock()
	if c.cfg.AgentsDown != nil {
		v.AgentsDown = c.cfg.AgentsDown()
	}
	if c.cfg.RedundantAgents != nil {
		v.RedundantAgents = c.cfg.RedundantAgents()
	}
	return v, nil
}

// failingFiles runs the checks, which are keyed by the flag that names each file. It returns the failures, sorted by
// flag.
func failingFiles(checks map[string]func() error) (files []wire.UnusableFile) {
	for _, flag := range slices.Sorted(maps.Keys(checks)) {
		if err := checks[flag](); err != nil {
			files = append(files, wire.UnusableFile{Flag: flag, Why: err.Error()})
		}
	}
	return files
}

// vitalsFromStatus returns the vitals that can be derived from a member's latest status.
func (c *Cluster) vitalsFromStatus(r *running, member string) wire.Vitals {
	var last peerState
	c.mu.Lock()
	if h := c.peers[member]; h != nil {
		last = *h
	}
	c.mu.Unlock()
	if member == c.self.Member {
		last = peerState{status: c.ownStatus(r), at: time.Now()}
	}
	noted := c.gossip.read()
	v := wire.Vitals{
		Member:   member,
		Name:     nameOf(member),
		Heard:    last.at,
		DiskLow:  last.status.LowSpace,
		Backup:   noted.Backup,
		Diverged: slices.Contains(noted.Diverged, member),
	}
	v.DirectoryGone = last.status.DirectoryGone && c.up(member)
	v.Impairment = c.impairment(member)
	for _, s := range last.status.Shards {
		v.Shards = append(v.Shards, wire.ReplicaVitals{
			Shard: s.Shard, Leading: s.Leading && c.up(member), Applied: s.Applied, SetAside: s.SetAside, Disputed: s.Disputed && c.up(member),
		})
		v.Diverged = v.Diverged || s.SetAside
	}
	return v
}
