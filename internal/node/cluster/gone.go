package cluster

import (
	"context"
	"maps"
	"slices"
	"strings"

	"github.com/assent-tx/assent/internal/node/driver"
	"github.com/assent-tx/assent/internal/node/replog"
	"github.com/assent-tx/assent/internal/protocol/reason"
)

const (
	directoryGoneText = "this node's data directory is gone"
	directoryGoneHint = "do not stop the node yet; run 'assent backup --out FILE', then follow 'assent status'"
	staleCopyHint     = "bring unreachable nodes back and retry; otherwise stop only the nodes that still have their directories, " +
		"and salvage those with 'assent backup --data DIR --out FILE'"
)

func (c *Cluster) directoryGone() bool {
	r := c.running.Load()
	return r != nil && r.log.DirectoryGone()
}

// These calls go to a chosen replica, which need not lead.
var (
	replicaProgressCall = clusterCall("replica-progress", (*Cluster).doReplicaProgress)
	replicaBackupCall   = clusterCall("replica-backup", (*Cluster).doReplicaBackup)
)

// replicaProgress says how much of a shard's log a node has stored and applied. replog.Stats defines the indexes.
type replicaProgress struct {
	Applied       uint64           `json:"applied"`
	Last          uint64           `json:"last"`
	Start         uint64           `json:"start"`
	Members       []replog.Replica `json:"members,omitempty"` // empty if the node has no replica
	DirectoryGone bool             `json:"directory_gone,omitempty"`
	SetAside      bool             `json:"set_aside,omitempty"`
}

func (c *Cluster) doReplicaProgress(_ context.Context, d *driver.Driver, shard uint32) (replicaProgress, error) {
	if shard >= d.Shards() {
		return replicaProgress{}, reason.New(reason.InvalidField, "", "there is no shard %d", shard)
	}
	g := c.running.Load().log.Group(shard)
	stats := g.Stats()
	return replicaProgress{
		Applied: stats.AppliedIndex, Last: stats.LastIndex, Start: stats.StartIndex,
		Members: g.Members(), DirectoryGone: c.directoryGone(), SetAside: d.Comparison(shard).SetAside,
	}, nil
}

func (c *Cluster) doReplicaBackup(ctx context.Context, d *driver.Driver, q backupRequest) (backupResponse, error) {
	return c.serveBackup(ctx, q, d.BackupOfReplica)
}

// lastCopy handles the backup of a shard that has lost its quorum because data directories have disappeared under
// running nodes. It returns the member whose in-memory replica should be backed up. For any other shard it returns "",
// which means that the leader serves the backup.
func (c *Cluster) lastCopy(ctx context.Context, r *running, shard uint32) (string, error) {
	anyGone := c.directoryGone() || slices.ContainsFunc(c.others(r), func(m string) bool {
		s, _ := c.statusOf(m)
		return s.DirectoryGone
	})
	if !anyGone || c.leader(shard) != "" {
		return "", nil
	}
	replicas := map[string]replicaProgress{}
	for _, m := range c.allMembers(r) { // fetch fresh indexes: the cached statuses may predate the last commit
		attempt, cancel := context.WithTimeout(ctx, c.cfg.DownAfter)
		p, err := replicaProgressCall.atMember(attempt, c, m, shard, shard)
		cancel()
		if err == nil && len(p.Members) > 0 {
			replicas[m] = p
		}
	}
	return chooseLastCopy(shard, replicas)
}

// chooseLastCopy picks the replica to back up after data directories have disappeared: the one that has applied the
// most entries, among those that responded and have not diverged. It returns "" if enough voters are intact to elect a
// leader.
//
// chooseLastCopy fails if the chosen replica may lack an entry that was acknowledged to a client. An acknowledged entry
// is in the logs of a quorum, and the leader of that time has applied the entry. So there is a risk only if both of
// these hold: a quorum may store later entries, and some voter may have applied later entries, for example before it
// restarted or became unreachable.
func chooseLastCopy(shard uint32, replicas map[string]replicaProgress) (member string, err error) {
	for _, m := range slices.Sorted(maps.Keys(replicas)) {
		if !replicas[m].SetAside && (member == "" || replicas[m].Applied > replicas[member].Applied) {
			member = m
		}
	}
	best := replicas[member]
	var voters, intact, ahead int
	var unknown []string // the voters that may have applied more entries than the chosen replica
	for _, m := range best.Members {
		if !m.Voter {
			continue
		}
		voters++
		p, responded := replicas[m.Member]
		if responded && !p.DirectoryGone {
			intact++
		}
		if !responded || p.Last > best.Applied {
			ahead++
		}
		if !responded || max(p.Start, p.Applied) > best.Applied {
			unknown = append(unknown, nameOf(m.Member))
		}
	}
	switch quorum := voters/2 + 1; {
	case intact >= quorum: // the voters that still have their directories will elect a leader
		return "", nil
	case ahead >= quorum && len(unknown) > 0:
		return "", reason.New(reason.NotReady, staleCopyHint,
			"a backup of shard %d may lack acknowledged commits, because voters are unreachable or have restarted: %s",
			shard, strings.Join(unknown, ", "))
	}
	return member, nil
}

// atMember executes a request on a member, which may be this node, without retrying.
func (k *leaderCall[Q, A]) atMember(ctx context.Context, c *Cluster, member string, shard uint32, request Q) (A, error) {
	if member == c.self.Member {
		return k.run(c, ctx, c.running.Load().driver, request)
	}
	return k.send(ctx, c, member, shard, request)
}

// requestBackup sends a request to the member lastCopy, or to the shard's leader if lastCopy is empty.
func (c *Cluster) requestBackup(ctx context.Context, lastCopy string, q backupRequest) (backupResponse, error) {
	if lastCopy == "" {
		return backupCall.at(ctx, c, q.Shard, q)
	}
	return replicaBackupCall.atMember(ctx, c, lastCopy, q.Shard, q)
}
