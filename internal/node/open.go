package node

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	"github.com/assent-tx/assent/internal/fault/failpoint"
	"github.com/assent-tx/assent/internal/node/cluster"
	"github.com/assent-tx/assent/internal/node/driver"
	"github.com/assent-tx/assent/internal/node/replog"
)

// Open makes this node part of a cluster if it is not already, then reads the log and starts applying it.
// If Open fails or ctx ends first, the node is closed.
func (m *Node) Open(ctx context.Context) error {
	f, err := m.Bootstrap(ctx)
	if err == nil {
		err = m.startShards(f)
	}
	if err != nil {
		_ = m.Close() // report the first error
		return fmt.Errorf("data directory %s: %w", m.cfg.Data, err)
	}
	return nil
}

// Bootstrap is the first half of Open. It starts serving, and determines which cluster the node belongs to,
// bootstrapping or joining one if necessary.
func (m *Node) Bootstrap(ctx context.Context) (cluster.BootstrapInfo, error) {
	f := cluster.BootstrapInfoOf(m.identity)
	m.SetBootstrapInfo(f)
	if m.API != nil { // live, but not ready
		m.serving.Go(func() {
			if err := m.API.Serve(m.listeners.http, m.listeners.grpc); err != nil {
				m.stopped <- err
			}
		})
	}
	if m.Port != nil {
		m.Port.Serve()
	}
	switch {
	case f.Shards != 0 && m.Port != nil:
		return f, m.RejectTwin(ctx, f.Cluster)
	case f.Shards != 0:
		return f, nil
	}
	c := &m.cfg
	want := cluster.BootstrapInfo{Shards: max(c.Shards, 1), Replicas: cmp.Or(c.Cluster.Replicas, 3)}
	var err error
	switch {
	case c.onlyJoins():
		want, err = m.join(ctx)
	case len(c.Founders) > 1 || c.Join != "":
		c.Logger.Info("forming a cluster", "nodes", len(c.Founders))
		want, err = m.AwaitFounders(ctx, c.Founders, want)
		if c.Join != "" && errors.Is(err, cluster.ErrNotAMember) {
			want, err = m.join(ctx)
		}
	case m.Port != nil && len(c.Founders) == 0:
		return want, errors.New("the directory is new, so it is not part of any cluster that this node was in: " +
			"use --join HOST:PORT to join a cluster " +
			"(after 'assent cluster remove' of the lost node), or --cluster to bootstrap a new one, with this node alone or with others")
	}
	if err == nil && m.Port != nil && len(c.Founders) == 1 && !want.Join { // a sole founder is about to create a cluster
		err = m.RejectFormerCluster(ctx)
	}
	if err == nil && !c.acceptsShards(want.Shards, want.GrownTo) {
		err = fmt.Errorf("the cluster has %d shards, not --shards %d: omit the flag, or use the same value on every node", want.Shards, c.Shards)
	}
	return want, err
}

// onlyJoins reports whether the node may only join a cluster and never bootstrap one.
func (c *Config) onlyJoins() bool { return c.Join != "" && c.Founders[c.Name] == "" }

func (m *Node) join(ctx context.Context) (cluster.BootstrapInfo, error) {
	m.cfg.Logger.Info("joining a cluster", "asking", m.cfg.Join)
	return m.Join(ctx, m.cfg.Join)
}

// startShards opens the log and starts the shards that apply it.
func (m *Node) startShards(f cluster.BootstrapInfo) error {
	m.history = m.newHistory(f.Shards)
	if m.identity.Shards != 0 { // before the log is replayed, which could otherwise overflow the archive's queue
		m.startHistory(m.identity.Cluster, m.identity.Incarnation)
	}
	config := m.nodeConfig(f.Shards)
	config.Grown = f.GrownTo == f.Shards
	var err error
	if config.SetAside, err = cluster.SetAsideShards(m.cfg.Data); err != nil {
		return err
	}
	m.Driver = driver.New(config, m.caller, m.metrics)
	if m.Log, err = replog.Open(m.logConfig(f)); err != nil {
		return err
	}
	if config.Grown {
		failpoint.Here("grow:reopened")
	}
	members := m.Log.Group(0).Members()
	if m.Port == nil && len(members) > 1 {
		return errors.New("this node is part of a multi-node cluster: start it with the --peer address that the other nodes know")
	}
	if m.cfg.onlyJoins() && m.identity.Shards != 0 && !m.identity.Joined && len(m.identity.Founders) == 0 && len(members) < 2 {
		return errors.New("it holds a cluster of its own, as after a restore: omit --join to keep using it; " +
			"only a node with an empty directory can join another cluster")
	}
	m.startHistory(m.Log.ClusterID(), m.Log.Incarnation())
	if err := m.Driver.Start(m.Log); err != nil {
		return err
	}
	m.Start(m.Driver, m.Log)
	return nil
}

func (m *Node) nodeConfig(shards uint32) driver.Config {
	c := m.cfg.Node
	c.Name, c.Shards, c.Logger = m.cfg.Name, shards, m.cfg.Logger
	c.History = m.history
	c.RecordSetAside = func(shard uint32) error { return cluster.RecordSetAside(m.cfg.Data, shard) }
	c.Shard.MaxResultBytes = m.cfg.resultBytes(shards)
	if c.LowSpace == nil {
		c.LowSpace = func() bool { return m.Log.LowSpace() }
	}
	c.LowAtStart = func() bool {
		_, free, minFree := m.Log.DiskSpace()
		return free < minFree
	}
	if m.Port != nil {
		c.Peers, c.LedElsewhere = m.coordinator, m.LedElsewhere
	}
	return c
}

func (m *Node) logConfig(f cluster.BootstrapInfo) replog.Config {
	c := m.cfg.Log
	c.Dir, c.NodeID, c.Logger = m.cfg.Data, m.cfg.Name, m.cfg.Logger
	c.ClusterID = cmp.Or(f.Cluster, c.ClusterID)
	c.Incarnation, c.Founders, c.Replicas, c.Join = f.Incarnation, f.Founders, f.Replicas, f.Join
	c.Voters, c.Grown = f.Voters, f.GrownTo == f.Shards
	c.Observer = replog.Observer{Append: m.metrics.Appended, Snapshot: m.metrics.Snapshotted}
	c.MaxOpenFiles = m.files.tables
	c.WithholdsSnapshots = func(shard uint32) bool { return m.Driver.Comparison(shard).SetAside }
	for i := range f.Shards {
		c.Machines = append(c.Machines, m.Driver.Machine(i))
	}
	if m.Port != nil {
		c.Peers = m.Port
	}
	return c
}
