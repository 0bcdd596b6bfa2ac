package replog

import (
	"errors"
	"io"
	"sync/atomic"
	"testing"
	"time"

	"github.com/hashicorp/raft"
)

// The library's pipeline blocks once its responses are no longer consumed. The sender must not
// hang.
func TestStuckPipelineDoesNotHangTheSender(t *testing.T) {
	open := func() *raft.NetworkTransport {
		n, err := raft.NewTCPTransportWithConfig("127.0.0.1:0", nil, &raft.NetworkTransportConfig{Timeout: peerTimeout, MaxRPCsInFlight: libraryWindow})
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = n.Close() })
		return n
	}
	follower := open()
	done := make(chan struct{})
	defer close(done)
	go func() {
		for {
			select {
			case rpc := <-follower.Consumer():
				rpc.Respond(&raft.AppendEntriesResponse{Term: 2}, nil)
			case <-done:
				return
			}
		}
	}()
	for name, c := range map[string]struct {
		stuckAfter time.Duration
		disconnect bool
	}{"it is given up": {50 * time.Millisecond, false}, "the group shuts down": {time.Hour, true}} {
		t.Run(name, func(t *testing.T) {
			leader := &transport{Transport: open(), stuckAfter: c.stuckAfter, pipelines: map[*pipeline]struct{}{}, disconnected: make(chan struct{})}
			p, err := leader.AppendEntriesPipeline("follower", follower.LocalAddr())
			if err != nil {
				t.Fatal(err)
			}
			failed := make(chan struct{})
			go func() {
				for {
					if _, err := p.AppendEntries(&raft.AppendEntriesRequest{Term: 1}, &raft.AppendEntriesResponse{}); err != nil {
						close(failed)
						return
					}
				}
			}()
			if c.disconnect {
				time.Sleep(20 * time.Millisecond) // the test holds whether or not the pipeline is full by then
				leader.disconnect()
			}
			select {
			case <-failed:
			case <-time.After(20 * time.Second):
				t.Fatal("the sender is stuck")
			}
			if len(leader.pipelines) != 0 {
				t.Error("the pipeline is still registered")
			}
		})
	}
}

// away is a transport whose first calls fail.
type away struct {
	raft.Transport
	failures, calls atomic.Int32
}

func (a *away) AppendEntries(raft.ServerID, raft.ServerAddress, *raft.AppendEntriesRequest, *raft.AppendEntriesResponse) error {
	if n := a.calls.Add(1); n <= a.failures.Load() {
		return errors.New("away")
	}
	return nil
}

// The transport retries appends until the peer returns, so that the library sees no failures
// and does not back off. It does not retry heartbeats or delay a shutdown.
func TestAppendIsRetriedUntilPeerReturns(t *testing.T) {
	open := func(failures int32) (*transport, *away) {
		peer := &away{}
		peer.failures.Store(failures)
		return &transport{Transport: peer, urgent: peer, closed: make(chan struct{}), disconnected: make(chan struct{})}, peer
	}
	entries := &raft.AppendEntriesRequest{Term: 1, PrevLogEntry: 7, PrevLogTerm: 1}
	l, peer := open(3)
	if err := l.AppendEntries("b", "b", entries, nil); err != nil || peer.calls.Load() != 4 {
		t.Errorf("%d calls: %v", peer.calls.Load(), err)
	}
	l, peer = open(3)
	if err := l.AppendEntries("b", "b", &raft.AppendEntriesRequest{Term: 1}, nil); err == nil || peer.calls.Load() != 1 {
		t.Errorf("a heartbeat was sent %d times: %v", peer.calls.Load(), err)
	}
	for name, end := range map[string]func(*transport){"it hangs up": (*transport).disconnect, "it is closed": func(l *transport) { close(l.closed) }} {
		l, peer = open(1 << 30)
		done := make(chan error, 1)
		go func() { done <- l.AppendEntries("b", "b", entries, nil) }()
		for deadline := time.Now().Add(20 * time.Second); peer.calls.Load() < 2 && time.Now().Before(deadline); {
			time.Sleep(time.Millisecond)
		}
		end(l)
		select {
		case err := <-done:
			if err == nil {
				t.Error(name, "and it was taken")
			}
		case <-time.After(20 * time.Second):
			t.Fatal(name, "and the sender stays")
		}
	}
}

// restartedPeer is a transport whose pooled connections were closed by the peer's restart.
type restartedPeer struct {
	raft.Transport
	staleConns int
}

func (p *restartedPeer) TimeoutNow(raft.ServerID, raft.ServerAddress, *raft.TimeoutNowRequest, *raft.TimeoutNowResponse) error {
	if p.staleConns == 0 {
		return nil
	}
	p.staleConns--
	return io.EOF
}

func TestLeadershipTransferSkipsStaleConnections(t *testing.T) {
	leader := &transport{urgent: &restartedPeer{staleConns: maxIdleConns}}
	if err := leader.TimeoutNow("b", "b", &raft.TimeoutNowRequest{}, &raft.TimeoutNowResponse{}); err != nil {
		t.Errorf("the transfer to a restarted peer failed: %v", err)
	}
}

func TestWithheldSnapshotIsNotSent(t *testing.T) {
	l := &Log{cfg: Config{WithholdsSnapshots: func(shard uint32) bool { return shard == 1 }}}
	for shard, want := range []bool{false, true} {
		sender := l.newTransport(uint32(shard), nil, nil)
		err := sender.InstallSnapshot("b", "b", &raft.InstallSnapshotRequest{}, &raft.InstallSnapshotResponse{}, nil)
		if errors.Is(err, errSnapshotWithheld) != want {
			t.Errorf("shard %d: %v", shard, err)
		}
		_ = sender.Close()
	}
}
