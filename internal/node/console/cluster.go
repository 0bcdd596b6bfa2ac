package console

import (
	"context"
	"html/template"
	"slices"
	"strings"
	"time"

	"github.com/dustin/go-humanize"
	"github.com/dustin/go-humanize/english"

	"github.com/assent-tx/assent/internal/protocol/wire"
)

type clusterDetail struct {
	Nodes      []*nodeRow
	Shards     []shardRow
	Down       []string // names
	Leaderless int
	Fragile    int  // degraded shards that lose their quorum if one more voter fails
	Zoned      bool // some node has a zone
	Backup     time.Time
	Pager      pager
	Buttons    []button
}

type nodeRow struct {
	*wire.Member
	Vitals       wire.Vitals
	Leads        int
	Needed       bool // it is drained or leaving, but a quorum needs it
	NeededInTurn bool // it is drained, but a quorum needs some of the nodes that are about to stop
	Buttons      []button
}

type shardRow struct {
	Shard     uint32
	Leader    *nodeRow // nil if the shard has no leader
	Term      uint64
	Open      string
	Followers []follower
	Buttons   []button
	movable   bool // another voter could take over as leader
}

type follower struct {
	Badge template.HTML
	Lag   string
}

func readCluster(_ context.Context, v *pageRequest) (view, error) {
	s, err := v.snapshotWith("cluster")
	if err != nil {
		return view{}, err
	}
	d := &clusterDetail{}
	for i := range s.Cluster.Members {
		n := &nodeRow{Member: &s.Cluster.Members[i]}
		if at := slices.IndexFunc(s.Vitals, func(of wire.Vitals) bool { return of.Member == n.ID }); at >= 0 {
			n.Vitals = s.Vitals[at]
		}
		if n.down() {
			d.Down = append(d.Down, n.Name)
		}
		if n.Vitals.Backup.After(d.Backup) {
			d.Backup = n.Vitals.Backup
		}
		n.Needed = (n.Draining || n.Leaving) && !n.down() && s.Cluster.ShardsThatNeed(n.ID) > 0
		n.NeededInTurn = n.Draining && !n.down() && s.Cluster.StopWarning(n.ID) != ""
		n.Buttons = v.nodeButtons(&s.Cluster, n.Member)
		d.Zoned = d.Zoned || n.Zone != ""
		d.Nodes = append(d.Nodes, n)
	}
	var led, leaderless []shardRow
	for i := range s.Cluster.Shards {
		row := d.addShard(&s.Cluster.Shards[i])
		if row.movable {
			row.Buttons = v.offer("Change leader…", "transfer", "shard", row.Shard)
		}
		if row.Leader == nil {
			leaderless = append(leaderless, row)
		} else {
			led = append(led, row)
		}
	}
	if len(d.Nodes) > 1 {
		d.Buttons = v.offer("Set voters…", "replicas")
	}
	d.Leaderless = len(leaderless)
	d.Shards, d.Pager, err = pageOf(v, slices.Concat(leaderless, led), rowsPerPage, "leaderless first")
	return view{Title: "Cluster", Data: d}, err
}

func (v *pageRequest) nodeButtons(c *wire.Cluster, m *wire.Member) (buttons []button) {
	switch {
	case m.Leaving:
		return v.offer("Cancel removal…", "cancel-removal", "node", m.ID)
	case m.Draining:
		buttons = v.offer("Stop draining…", "undrain", "node", m.ID)
	case len(c.Members) > 1 && m.State == wire.MemberUp:
		buttons = v.offer("Drain…", "drain", "node", m.ID)
	}
	if len(c.Members) > 1 {
		buttons = append(buttons, v.offer("Remove…", "remove-node", "node", m.ID)...)
	}
	return buttons
}

func (d *clusterDetail) addShard(s *wire.ShardReplicas) shardRow {
	row, up := shardRow{Shard: s.Shard, Term: s.Term, Open: "-"}, 0
	var ahead *wire.ReplicaVitals
	for _, n := range d.Nodes {
		if n.ID == s.Leader && !n.down() {
			n.Leads++
			row.Leader, ahead = n, n.replica(s.Shard)
			if ahead != nil && n.Vitals.Responded {
				row.Open = number(ahead.Open)
			}
		}
	}
	for _, n := range d.Nodes {
		votes := slices.Contains(s.Voters, n.ID)
		if votes && !n.down() {
			up++
		}
		if n == row.Leader || !votes && !slices.Contains(s.Learners, n.ID) {
			continue
		}
		class, notes := "run", []string{}
		switch {
		case n.down():
			class, notes = "off care", append(notes, "down")
		case !votes:
			class, notes = "wait", append(notes, "non-voting")
		case row.Leader != nil && !n.Leaving && !n.Draining:
			row.movable = true
		}
		switch own := n.replica(s.Shard); {
		case own == nil || ahead == nil:
		case own.Applied < ahead.Applied:
			notes = append(notes, count(ahead.Applied-own.Applied, "entry", "entries")+" behind")
		case !n.down():
			notes = append(notes, "up to date")
		}
		row.Followers = append(row.Followers, follower{badge(class, n.Name), strings.Join(notes, ", ")})
	}
	if up < len(s.Voters) && up == len(s.Voters)/2+1 {
		d.Fragile++
	}
	return row
}

// DownNames lists the nodes that are down: "n2 and n4".
func (d *clusterDetail) DownNames() string { return english.OxfordWordSeries(d.Down, "and") }

func (n *nodeRow) down() bool { return n.State == wire.MemberDown }

func (n *nodeRow) replica(shard uint32) *wire.ReplicaVitals {
	for i := range n.Vitals.Shards {
		if r := &n.Vitals.Shards[i]; r.Shard == shard {
			return r
		}
	}
	return nil
}

// Badge renders the node's state.
func (n *nodeRow) Badge() template.HTML {
	switch {
	case n.Vitals.Diverged:
		return badge("stop grave", "Diverged")
	case n.down():
		return badge("off care", "Down")
	case n.Vitals.DirectoryGone:
		return badge("stop grave", "Data gone")
	case n.Vitals.DiskLow:
		return badge("stop grave", "Disk full")
	case n.Leaving:
		return badge("wait", "Leaving")
	case n.Draining:
		return badge("wait", "Draining")
	}
	return badge("done", "Up")
}

// Latency formats the 99th percentile latency of the node's log writes.
func (n *nodeRow) Latency() string {
	if n.Vitals.LogWrites == 0 {
		return "-"
	}
	return formatDuration(max(n.Vitals.LogLatency, time.Millisecond))
}

// Free formats the node's free disk space.
func (n *nodeRow) Free() string {
	if n.Vitals.Disk.Size == 0 {
		return "-"
	}
	return humanize.IBytes(n.Vitals.Disk.Free)
}

// Expires returns the earliest expiry among the node's certificates, or the zero time if it has none.
func (n *nodeRow) Expires() (first time.Time) {
	for _, c := range n.Vitals.Certificates {
		if first.IsZero() || c.Expires.Before(first) {
			first = c.Expires
		}
	}
	return first
}
