//go:build integration

package replog

import (
	"io"
	"net"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/hashicorp/raft"
)

// A large append is split into contiguous chunks. No chunk's commit index exceeds its last
// entry.
func TestLargeAppendIsSplit(t *testing.T) {
	const kib = 1 << 10
	for what, c := range map[string]struct{ sizes, pieces []int }{
		"nothing":                   {nil, []int{0}},
		"small":                     {[]int{1, 2, 3}, []int{3}},
		"large":                     {[]int{300 * kib, 200 * kib, 300 * kib, 1, 2}, []int{2, 3}},
		"entry larger than a chunk": {[]int{5, 16 * kib * kib, 5}, []int{1, 1, 1}},
	} {
		m := &raft.AppendEntriesRequest{Term: 7, PrevLogEntry: 10, PrevLogTerm: 3, LeaderCommitIndex: 12}
		for i, size := range c.sizes {
			m.Entries = append(m.Entries, &raft.Log{Index: 11 + uint64(i), Term: 4 + uint64(i), Data: make([]byte, size)})
		}
		before, term := uint64(10), uint64(3)
		for i, want := range c.pieces {
			piece, rest := splitEntries(m, chunkBytes)
			if len(piece.Entries) != want || piece.PrevLogEntry != before || piece.PrevLogTerm != term || piece.Term != 7 ||
				piece.LeaderCommitIndex != min(12, before+uint64(want)) || (rest == nil) != (i == len(c.pieces)-1) {
				t.Fatalf("%s, piece %d: %d entries behind %d of term %d, committed %d; rest: %v", what, i, len(piece.Entries), piece.PrevLogEntry, piece.PrevLogTerm, piece.LeaderCommitIndex, rest != nil)
			}
			if rest != nil {
				last := piece.Entries[want-1]
				before, term, m = last.Index, last.Term, rest
			}
		}
	}
}

// After a timeout, a link gets smaller chunks and more time per byte until it speeds up again.
// Timeouts do not keep growing for a peer that never responds.
func TestPacingAdaptsToSlowLink(t *testing.T) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = l.Close() }()
	raw, err := net.Dial("tcp", l.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = raw.Close() }()
	peer, err := l.Accept()
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = peer.Close() }()
	go func() { _, _ = io.Copy(io.Discard, peer) }() // ends when the connection is closed
	p := new(linkEstimate)
	c := &pacedConn{Conn: raw, bandwidth: p}
	for i, step := range []struct {
		bytes    int
		answered bool
		slower   int
	}{
		{2 * minSampleBytes, false, 0}, // no halving: the peer has never responded
		{minSampleBytes / 2, true, 0},
		{minSampleBytes / 2, false, 0}, // no halving: the message is as small as a heartbeat
		{2 * minSampleBytes, false, 1},
		{2 * minSampleBytes, false, 1}, // no further halving: the peer has not responded since the last halving
		{minSampleBytes / 2, true, 1},
		{2 * minSampleBytes, false, 2},
		{chunkBytes, true, 1},
		{chunkBytes, true, 0},
	} {
		limit := time.Now()
		if step.answered {
			limit = limit.Add(time.Minute)
		}
		if err := c.SetDeadline(limit); err != nil {
			t.Fatal(err)
		}
		_, err := c.Write(make([]byte, step.bytes))
		if err == nil && step.answered {
			_, err = peer.Write([]byte{1})
		}
		if err == nil {
			_, err = c.Read(make([]byte, 1))
		}
		if (err == nil) != step.answered {
			t.Fatal(i, err)
		}
		if p.halved() != step.slower || p.chunkSize() != chunkBytes>>step.slower || p.transmitTime(assumedBandwidth) != time.Second<<step.slower {
			t.Fatalf("step %d: halvings = %d, chunk size = %d, transmit time = %v", i, p.halved(), p.chunkSize(), p.transmitTime(assumedBandwidth))
		}
	}
}

// slowNode limits each of a node's links to 2 MB/s while slow is set.
type slowNode struct {
	wiredNode
	slow *atomic.Bool
}

type slowConn struct {
	net.Conn
	slow *atomic.Bool
}

func (n slowNode) Dial(member string, shard uint32, timeout time.Duration) (net.Conn, error) {
	c, err := n.wiredNode.Dial(member, shard, timeout)
	return slowConn{c, n.slow}, err
}

func (c slowConn) Write(p []byte) (int, error) {
	sent := 0
	for sent < len(p) {
		n, err := c.Conn.Write(p[sent:min(len(p), sent+20_000)])
		if sent += n; err != nil {
			return sent, err
		}
		if c.slow.Load() {
			time.Sleep(10 * time.Millisecond)
		}
	}
	return sent, nil
}

// A replica catches up even if neither its backlog nor its largest entry can be sent within
// one RPC timeout.
func TestReplicaCatchesUpOverSlowLink(t *testing.T) {
	var slow atomic.Bool
	c := newTestCluster(t, 3, patient, func(cfg *Config) {
		cfg.Peers = slowNode{cfg.Peers.(wiredNode), &slow}
		cfg.SnapshotAfterEntries = 1 << 40
	})
	c.append("a")
	c.settled([]string{"a"}, c.nodes...)
	lead := c.leader()
	away := c.nodes[0]
	if away == lead {
		away = c.nodes[1]
	}
	c.wires.isolate(away.id, true)
	want := []string{"a", strings.Repeat("x", 5<<20), strings.Repeat("y", 1<<19)}
	for _, data := range want[1:] {
		c.append(data)
	}
	slow.Store(true)
	c.wires.isolate(away.id, false)
	c.settled(want, away)
}
