package replog

import (
	"sync"
	"time"

	"github.com/hashicorp/raft"
)

// After a follower has received a snapshot, it needs the entries that follow the snapshot. But during a slow transfer,
// the leader may take its next snapshot (see Config.SnapshotAfterBytes) and truncate those entries. The follower would
// then need one snapshot after another, forever. So the leader keeps the entries until the follower has caught up, as
// long as the follower responds and the entries do not take too much disk space.
//
// The leader gives up once the kept entries exceed Config.MaxCatchUpBytes, because the link is then probably slower than the
// log grows. It also gives up before its disk runs short, because a follower must not make its leader reject transactions. The
// leader tracks the followers that are catching up only in memory, so a new leader starts over.

// catchUpSilence is how long a follower may be silent, on top of the election timeout, before the leader stops keeping
// entries for it. Responses also stop when the follower is removed or this node loses its leadership, so the timeout
// covers those two cases as well.
const catchUpSilence = 30 * time.Second

// catchUps tracks the followers of one group that are catching up from a snapshot. A nil value tracks nothing.
type catchUps struct {
	group *group

	mu        sync.Mutex
	followers map[raft.ServerID]*catchUp
}

// catchUp is the progress of one follower.
type catchUp struct {
	// index is the last entry that the follower has, or will have from the snapshot. The leader must keep that entry
	// too, because it needs the entry's term.
	index         uint64
	snapshotBytes int64
	heardAt       time.Duration // when the follower last responded, or the snapshot transfer began; see Log.now
	// volumes is used to estimate the size of the entries that are kept for this follower. It holds samples of the
	// group's total of appended bytes: one from the follower's snapshot, and one from each later truncation. The oldest
	// remaining sample was taken at or before the follower's last entry. So the bytes appended since that sample are an
	// upper bound of the size.
	volumes []logVolume
}

// logVolume records how many bytes this process had appended to a group's log when the log ended at index.
type logVolume struct {
	index uint64
	bytes int64
}

// begin notes that the newest snapshot is being sent to a follower, so that the leader keeps the later entries for it.
func (c *catchUps) begin(member raft.ServerID, snapshot *raft.InstallSnapshotRequest) {
	if c == nil {
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.followers[member] = &catchUp{
		index: snapshot.LastLogIndex, snapshotBytes: snapshot.Size, heardAt: c.group.log.now(),
		volumes: []logVolume{{snapshot.LastLogIndex, c.group.baseBytes.Load()}},
	}
}

// abandon notes that a snapshot did not reach a follower. The next attempt sends the newest snapshot, so no older
// entries need to be kept.
func (c *catchUps) abandon(member raft.ServerID) {
	if c == nil {
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	delete(c.followers, member)
}

// responded notes a follower's response to entries or to a heartbeat.
func (c *catchUps) responded(member raft.ServerID, request *raft.AppendEntriesRequest, response *raft.AppendEntriesResponse) {
	if c == nil || !response.Success {
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	f := c.followers[member]
	if f == nil {
		return
	}
	f.heardAt = c.group.log.now()
	if isHeartbeat(request) {
		return
	}
	f.index = max(f.index, request.PrevLogEntry+uint64(len(request.Entries)))
	for len(f.volumes) > 1 && f.volumes[1].index <= f.index {
		f.volumes = f.volumes[1:]
	}
	// Stop keeping entries for the follower once it lags by fewer than TrailingEntries. A normal truncation leaves that
	// many entries in the log anyway.
	if f.index+c.group.log.cfg.TrailingEntries > c.group.store.last.Load() {
		delete(c.followers, member)
	}
}

// limitTruncation returns the highest index that a truncation may delete, without deleting entries that a follower
// needs to catch up. high is the index up to which the Raft library wants to delete.
func (c *catchUps) limitTruncation(high uint64) uint64 {
	g := c.group
	// Keep the last entry that the snapshot covers. A follower that receives this snapshot continues from that entry,
	// and may do so after the next snapshot has been taken.
	if high == g.snaps.index.Load() {
		high--
	}
	now := logVolume{g.store.last.Load(), int64(g.store.bytes.Load())}
	c.mu.Lock()
	defer c.mu.Unlock()
	for member, f := range c.followers {
		if why := c.whyRelease(f, now.bytes-f.volumes[0].bytes); why != "" {
			g.log.cfg.Logger.Warn("no longer keeping entries for a replica that is catching up; it may need another snapshot",
				"shard", g.shard, "member", string(member), "reason", why)
			delete(c.followers, member)
			continue
		}
		f.volumes = append(f.volumes, now)
		high = min(high, f.index-1)
	}
	return high
}

// whyRelease returns the reason to stop keeping entries for a follower, or "" if the entries should stay. bytes is an
// upper bound of their size.
func (c *catchUps) whyRelease(f *catchUp, bytes int64) string {
	l := c.group.log
	switch {
	case l.now()-f.heardAt > catchUpSilence+time.Duration(l.cfg.ElectionTimeoutMs)*time.Millisecond:
		return "it has not responded lately"
	case bytes > l.cfg.MaxCatchUpBytes:
		return "it is too far behind"
	case l.disk.lowOnSpace(bytes + 2*f.snapshotBytes):
		// Leave room for two snapshots. Deleting the kept entries later requires a new snapshot, and truncateLog takes
		// one only if twice a snapshot's size is free.
		return "the disk is short of space"
	}
	return ""
}
