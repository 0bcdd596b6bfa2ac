package replog

import (
	"sync"
	"time"

	"github.com/hashicorp/raft"
)

// After a follower has received a snapshot, it needs the entries that follow the snapshot. Sending the snapshot may
// take longer than the leader takes to log SnapshotAfterBytes. The leader would then have truncated those entries, and
// would send one snapshot after another forever. So the leader keeps the entries until the follower has caught up, as
// long as the follower responds and there is room.

// catchUpSilence is how long a follower may be silent, on top of the election timeout, before the leader stops keeping
// entries for it. The same limit releases the entries when the follower has been removed, or when this node has lost
// its leadership.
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
	heardAt       time.Duration // on the log's clock
	// volumes has the log's volume at the follower's snapshot and at each later truncation. volumes[0] is at or before
	// index. The bytes appended since volumes[0] are therefore an upper bound of the bytes that are kept for the
	// follower.
	volumes []logVolume
}

// logVolume is the value of store.bytes when the log ended at index.
type logVolume struct {
	index uint64
	bytes int64
}

// begin notes that the newest snapshot is being sent to a follower.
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
	if f.index+c.group.log.cfg.TrailingEntries > c.group.store.last.Load() { // any truncation leaves what it needs
		delete(c.followers, member)
	}
}

// limitTruncation returns the highest index up to which the log may be truncated. high is the index that the snapshot
// alone would allow.
func (c *catchUps) limitTruncation(high uint64) uint64 {
	g := c.group
	// The snapshot's own last entry stays, since a follower may still continue from it after the next snapshot.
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
	case l.disk.lowOnSpace(bytes + 2*f.snapshotBytes): // releasing them later takes another snapshot; see truncateLog
		return "the disk is short of space"
	}
	return ""
}
