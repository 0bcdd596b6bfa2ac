package cluster

import (
	"context"
	"slices"
)

const (
	directoryGoneText = "this node's data directory is gone"
	directoryGoneHint = "do not stop the node yet; run 'assent backup --out FILE', then follow 'assent status'"
)

func (c *Cluster) directoryGone() bool {
	r := c.running.Load()
	return r != nil && r.log.DirectoryGone()
}

// lastCopy returns the member to back up a shard from, if so many voters have lost their directories that it can
// never have a leader again. That is the one among them which has applied the most. Otherwise it returns "".
func (c *Cluster) lastCopy(r *running, shard uint32) (member string) {
	if c.leader(shard) != "" {
		return ""
	}
	var gone []string
	var latest shardStatus
	for _, m := range c.allMembers(r) {
		s, up := c.statusOf(m)
		if m == c.self.Member {
			s, up = c.ownStatus(r), true
		}
		if !s.DirectoryGone {
			continue
		}
		gone = append(gone, m)
		for _, replica := range s.Shards {
			if up && replica.Shard == shard && replica.Applied > latest.Applied {
				member, latest = m, replica
			}
		}
	}
	voters, lost := 0, 0
	for _, m := range latest.Members {
		if m.Voter {
			voters++
		}
		if m.Voter && slices.Contains(gone, m.Member) {
			lost++
		}
	}
	if 2*lost < voters {
		return ""
	}
	return member
}

// requestBackup sends a request to the member from lastCopy, or to the shard's leader if there is none.
func (c *Cluster) requestBackup(ctx context.Context, r *running, lastCopy string, q backupRequest) (backupResponse, error) {
	switch lastCopy {
	case "":
		return backupCall.at(ctx, c, q.Shard, q)
	case c.self.Member:
		return c.doBackup(ctx, r.driver, q)
	}
	return backupCall.send(ctx, c, lastCopy, q.Shard, q)
}
