package replog

import (
	"errors"
	"net"
	"testing"
	"time"

	"github.com/hashicorp/raft"
)

// frozenFollower accepts messages, and responds to none.
type frozenFollower struct {
	raft.Transport
	messages int
}

func (f *frozenFollower) AppendEntriesPipeline(raft.ServerID, raft.ServerAddress) (raft.AppendPipeline, error) {
	return frozenPipeline{f}, nil
}

type frozenPipeline struct{ follower *frozenFollower }

func (p frozenPipeline) AppendEntries(*raft.AppendEntriesRequest, *raft.AppendEntriesResponse) (raft.AppendFuture, error) {
	p.follower.messages++
	return nil, nil
}

func (frozenPipeline) Consumer() <-chan raft.AppendFuture { return nil }
func (frozenPipeline) Close() error                       { return nil }

func TestMessagesSentWithinOneRoundTrip(t *testing.T) {
	for name, c := range map[string]struct {
		roundTrip   time.Duration
		bytes, want int
	}{
		"near":                  {100 * time.Microsecond, 100, minWindow},
		"another zone":          {time.Millisecond, 100, 6},
		"another region":        {30 * time.Millisecond, 100, maxWindow},
		"large entries":         {30 * time.Millisecond, chunkBytes / 4, 4},
		"entries above a chunk": {30 * time.Millisecond, 2 * chunkBytes, minWindow},
	} {
		follower := &frozenFollower{}
		// A negative stuckAfter makes a full pipeline time out immediately.
		leader := &transport{Transport: follower, stuckAfter: -time.Hour, pipelines: map[*pipeline]struct{}{}}
		leader.rtt("b").record(c.roundTrip, nil)
		p, err := leader.AppendEntriesPipeline("b", "b")
		request := &raft.AppendEntriesRequest{Term: 1, Entries: []*raft.Log{{Index: 1, Data: make([]byte, c.bytes)}}}
		for err == nil && follower.messages <= maxWindow {
			_, err = p.AppendEntries(request, new(raft.AppendEntriesResponse))
		}
		if follower.messages != c.want || !errors.Is(err, raft.ErrPipelineShutdown) {
			t.Errorf("%s: %d messages, want %d: %v", name, follower.messages, c.want, err)
		}
	}
}

// deadlineConn records its read deadline, and discards what is written.
type deadlineConn struct {
	net.Conn
	read time.Time
}

func (c *deadlineConn) SetReadDeadline(t time.Time) error { c.read = t; return nil }
func (*deadlineConn) SetWriteDeadline(time.Time) error    { return nil }
func (*deadlineConn) Write(p []byte) (int, error)         { return len(p), nil }

// A large message extends the read deadline until its response arrives, however many small messages follow it.
func TestDeadlineCoversTheMessagesInFlight(t *testing.T) {
	raw, now := &deadlineConn{}, time.Now()
	c := &pacedConn{Conn: raw, bandwidth: new(linkEstimate)}
	send := func(bytes int) error {
		err := c.SetWriteDeadline(now)
		_, writeErr := c.Write(make([]byte, bytes))
		return errors.Join(err, writeErr)
	}
	err := errors.Join(c.SetDeadline(now), send(chunkBytes), c.SetReadDeadline(now))
	for range maxWindow - 1 {
		err = errors.Join(err, send(1))
	}
	if got, want := raw.read.Sub(now), LinkTime(chunkBytes+maxWindow-1); err != nil || got != want {
		t.Errorf("the first response gets %v, want %v: %v", got, want, err)
	}
	err = c.SetReadDeadline(now)
	if got, want := raw.read.Sub(now), LinkTime(maxWindow-1); err != nil || got != want {
		t.Errorf("the second response gets %v, want %v: %v", got, want, err)
	}
}
