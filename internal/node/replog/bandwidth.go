package replog

import (
	"errors"
	"net"
	"os"
	"sync"
	"time"

	"github.com/hashicorp/raft"
)

// A lagging replica receives many entries, possibly over a slow link. The Raft library uses the same timeout for
// messages of any size, and resends the whole message when the timeout expires. So entries are sent in chunks, and each
// message's timeout grows with the message's size. If a message times out although the peer is responsive, the next
// chunk is half as large and gets twice the time per byte.

const (
	// chunkBytes is the maximum size of the entries in one message. The limit is small, so that little must be resent
	// after a connection breaks, and heartbeats do not queue for long. A single larger entry is sent whole.
	chunkBytes = 512 << 10
	// assumedBandwidth is the initial estimate of a link's bandwidth, in bytes per second. Timeouts lower the estimate.
	// The Raft library assumes the same bandwidth for snapshots.
	assumedBandwidth = 128 << 10
	// maxHalvings is how many times a link's bandwidth estimate may be halved, which gives a minimum of 4 KiB per
	// second.
	maxHalvings = 5
	// minSampleBytes is the size below which a message, such as a heartbeat, reveals nothing about bandwidth.
	minSampleBytes = 1 << 10
)

// LinkTime returns the time allowed for sending that many bytes to another node, on top of the round trip.
func LinkTime(bytes int) time.Duration { return time.Duration(bytes) * time.Second / assumedBandwidth }

// linkEstimate estimates the bandwidth of the link to one member.
type linkEstimate struct {
	mu       sync.Mutex
	halvings int
	// responded is true if the member has responded since the estimate was last halved. Only then does a timeout halve
	// the estimate, because a dead member's timeouts say nothing about the link's bandwidth.
	responded bool
}

func (p *linkEstimate) halved() int {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.halvings
}

func (p *linkEstimate) chunkSize() int { return chunkBytes >> p.halved() }

func (p *linkEstimate) transmitTime(bytes int) time.Duration { return LinkTime(bytes) << p.halved() }

// recordTimeout records that messages of the given total size timed out.
func (p *linkEstimate) recordTimeout(bytes int) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.responded && bytes >= minSampleBytes && p.halvings < maxHalvings {
		p.halvings++
		p.responded = false
	}
}

// recordResponse records that messages of the given total size got a response. after is how long the response took, or
// 0 if the duration is unknown.
func (p *linkEstimate) recordResponse(bytes int, after time.Duration) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.responded = true
	if p.halvings > 0 && bytes >= minSampleBytes && after > 0 && after < LinkTime(bytes)<<p.halvings/4 {
		p.halvings--
	}
}

// splitEntries splits m into a first chunk and the rest. The chunk holds at most limit bytes, or a single larger
// entry. rest is nil if the chunk contains all entries.
func splitEntries(m *raft.AppendEntriesRequest, limit int) (first, rest *raft.AppendEntriesRequest) {
	n, bytes := 0, 0
	for n < len(m.Entries) && (n == 0 || bytes+len(m.Entries[n].Data) <= limit) {
		bytes += len(m.Entries[n].Data)
		n++
	}
	piece := *m
	piece.Entries = m.Entries[:n:n]
	// Cap the commit index at the end of this chunk. Beyond that index, the follower's log may still hold stale entries
	// from a former leader, and a higher commit index would make the follower commit them.
	piece.LeaderCommitIndex = min(m.LeaderCommitIndex, m.PrevLogEntry+uint64(n))
	if n == len(m.Entries) {
		return &piece, nil
	}
	next := *m
	next.PrevLogEntry, next.PrevLogTerm, next.Entries = m.Entries[n-1].Index, m.Entries[n-1].Term, m.Entries[n:]
	return &piece, &next
}

// pacedConn is a connection that extends the Raft library's deadlines by the time needed to transmit the messages
// in flight.
type pacedConn struct {
	net.Conn
	bandwidth *linkEstimate

	mu          sync.Mutex
	sent        messageSizes
	awaiting    bool      // true if the Raft library has begun to wait for the response to the oldest message in flight
	begun       time.Time // when the current request began; zero if requests are pipelined
	read, write time.Time // the deadlines that the Raft library set, before they are extended
}

// SetDeadline is called by the Raft library before a request that is not pipelined. No other message is in flight then,
// so the count of bytes in flight starts again at zero.
func (c *pacedConn) SetDeadline(t time.Time) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.sent, c.awaiting = append(c.sent[:0], 0), true
	c.begun, c.read, c.write = time.Now(), t, t
	return c.applyDeadlines()
}

// SetWriteDeadline is called by the Raft library before each pipelined message, so it starts counting the bytes of a
// new message.
func (c *pacedConn) SetWriteDeadline(t time.Time) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.sent = append(c.sent, 0)
	c.begun, c.write = time.Time{}, t
	return c.applyDeadlines()
}

// SetReadDeadline is called by the Raft library before it reads each pipelined response. The call implies that the
// previous response has arrived, so the previous message no longer counts as in flight.
func (c *pacedConn) SetReadDeadline(t time.Time) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.awaiting {
		c.sent.dropOldest()
	}
	c.awaiting, c.read = true, t
	return c.applyDeadlines()
}

func (c *pacedConn) Write(p []byte) (int, error) {
	c.mu.Lock()
	if n := len(c.sent); n > 0 {
		c.sent[n-1] += len(p)
	}
	err := c.applyDeadlines()
	c.mu.Unlock()
	if err != nil {
		return 0, err
	}
	n, err := c.Conn.Write(p)
	c.observe(0, err)
	return n, err
}

func (c *pacedConn) Read(p []byte) (int, error) {
	n, err := c.Conn.Read(p)
	c.observe(n, err)
	return n, err
}

// observe updates the bandwidth estimate after a read or a write. received is the number of bytes read.
func (c *pacedConn) observe(received int, err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	switch {
	case errors.Is(err, os.ErrDeadlineExceeded):
		c.bandwidth.recordTimeout(c.sent.bytes())
	case received > 0 && c.begun.IsZero():
		c.bandwidth.recordResponse(c.sent.bytes(), 0)
	case received > 0:
		c.bandwidth.recordResponse(c.sent.bytes(), time.Since(c.begun))
	}
}

func (c *pacedConn) applyDeadlines() error {
	read, write, more := c.read, c.write, c.bandwidth.transmitTime(c.sent.bytes())
	if !read.IsZero() {
		read = read.Add(more)
	}
	if !write.IsZero() {
		write = write.Add(more)
	}
	if err := c.Conn.SetReadDeadline(read); err != nil {
		return err
	}
	return c.Conn.SetWriteDeadline(write)
}
