//go:build integration

package replog

import (
	"fmt"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/hashicorp/raft"

	"github.com/assent-tx/assent/internal/test/support/testkit"
)

// installSnapshotRPC is the first byte of the Raft library's request that carries a snapshot.
const installSnapshotRPC = 2

// snapshotGate counts the snapshots that nodes send, and blocks each transfer until the test opens the gate.
type snapshotGate struct {
	sent   atomic.Int32
	opened chan struct{}
}

type gatedNode struct {
	wiredNode
	gate *snapshotGate
}

type gatedConn struct {
	net.Conn
	gate *snapshotGate
	used bool
}

func (n gatedNode) Dial(member string, shard uint32, timeout time.Duration) (net.Conn, error) {
	c, err := n.wiredNode.Dial(member, shard, timeout)
	return &gatedConn{Conn: c, gate: n.gate}, err
}

func (c *gatedConn) Write(p []byte) (int, error) {
	if !c.used && p[0] == installSnapshotRPC {
		c.gate.sent.Add(1)
		<-c.gate.opened
	}
	c.used = true
	return c.Conn.Write(p)
}

// Deadlines are ignored, so that a snapshot that waits at the gate cannot time out on a slow machine.
func (*gatedConn) SetReadDeadline(time.Time) error  { return nil }
func (*gatedConn) SetWriteDeadline(time.Time) error { return nil }

func TestFollowerContinuesFromASnapshotThatWasOvertaken(t *testing.T) {
	gate := &snapshotGate{opened: make(chan struct{})}
	open := sync.OnceFunc(func() { close(gate.opened) })
	defer open()
	c := newTestCluster(t, 1, func(cfg *Config) {
		cfg.Peers = gatedNode{cfg.Peers.(wiredNode), gate}
		cfg.SnapshotAfterEntries = 1 << 40
	})
	lead := c.leader()
	var want []string
	logAndSnapshot := func() {
		for range 10 {
			want = append(want, fmt.Sprint("entry ", len(want)))
			c.append(want[len(want)-1])
		}
		if err := lead.log.Snapshot(0); err != nil {
			t.Fatal(err)
		}
	}
	logAndSnapshot()
	far := c.newNode("n2")
	c.start(far, func(cfg *Config) { cfg.Join, cfg.SnapshotAfterEntries = true, 1<<40 })
	if err := lead.group().AddLearner(far.id); err != nil {
		t.Fatal(err)
	}
	testkit.Await(c.t, "a snapshot is on its way", func() bool { return gate.sent.Load() > 0 })
	for range 3 {
		logAndSnapshot()
	}
	open()
	c.settled(want, far)
	if sent := gate.sent.Load(); sent != 1 {
		t.Errorf("%d snapshots were sent, want 1", sent)
	}
	testkit.Await(c.t, "the leader truncates its log again", func() bool {
		before := lead.group().Stats().LastIndex
		logAndSnapshot()
		return lead.group().Stats().FirstIndex > before
	})
}

// freeSpace is a file system that reports the given number of bytes as free.
type freeSpace struct {
	vfs.FS
	bytes *atomic.Uint64
}

func (f freeSpace) GetDiskUsage(string) (vfs.DiskUsage, error) {
	return vfs.DiskUsage{AvailBytes: f.bytes.Load()}, nil
}

func TestEntriesKeptForAFollowerAreBounded(t *testing.T) {
	const entryBytes, perSnapshot, minFree = 1000, 10, 1 << 20
	// leader holds the leader's state that a test case may change, after one snapshot was sent and two more were taken.
	type leader struct {
		*catchUps
		free *atomic.Uint64
		grow func()
	}
	acknowledge := func(l leader, index uint64) {
		l.responded("b", &raft.AppendEntriesRequest{PrevLogEntry: index, PrevLogTerm: 1}, &raft.AppendEntriesResponse{Success: true})
	}
	silence := func(l leader) { l.followers["b"].heardAt -= time.Hour }
	for name, c := range map[string]struct {
		then func(leader)
		kept bool
	}{
		"the snapshot is in transit": {func(leader) {}, true},
		"the transfer fails":         {func(l leader) { l.abandon("b") }, false},
		"the follower is silent":     {silence, false},
		"it responds to heartbeats":  {func(l leader) { silence(l); acknowledgeHeartbeat(l.catchUps) }, true},
		"the disk fills up":          {func(l leader) { l.free.Store(minFree + entryBytes) }, false},
		"it falls too far behind":    {func(l leader) { l.grow(); l.grow() }, false},
		"it has caught up":           {func(l leader) { acknowledge(l, l.group.store.last.Load()) }, false},
		"it advances as the log grows": {func(l leader) {
			for range 5 {
				acknowledge(l, l.followers["b"].index+perSnapshot)
				l.grow()
			}
		}, true},
	} {
		t.Run(name, func(t *testing.T) {
			free := new(atomic.Uint64)
			free.Store(1 << 40)
			cluster := newTestCluster(t, 1, func(cfg *Config) {
				cfg.FS, cfg.MinFreeBytes = freeSpace{vfs.Default, free}, minFree
				cfg.SnapshotAfterEntries, cfg.MaxCatchUpBytes, cfg.MemTableBytes = 1<<40, 45*entryBytes, 1<<20
			})
			g := cluster.leader().log.groups[0]
			grow := func() {
				for range perSnapshot {
					cluster.append(strings.Repeat("x", entryBytes))
				}
				if err := g.snapshot(); err != nil {
					t.Fatal(err)
				}
			}
			grow()
			g.catchUps.begin("b", &raft.InstallSnapshotRequest{LastLogIndex: g.Stats().SnapshotIndex})
			grow()
			grow()
			c.then(leader{g.catchUps, free, grow})
			grow()
			stats := g.Stats()
			if kept := stats.LastIndex-stats.FirstIndex >= 3*perSnapshot; kept != c.kept {
				t.Errorf("the log has entries %d to %d; want the follower's kept = %v", stats.FirstIndex, stats.LastIndex, c.kept)
			}
		})
	}
}

func acknowledgeHeartbeat(c *catchUps) {
	c.responded("b", &raft.AppendEntriesRequest{}, &raft.AppendEntriesResponse{Success: true})
}
