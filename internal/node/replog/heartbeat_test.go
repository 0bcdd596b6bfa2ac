package replog

import (
	"sync"
	"testing"

	"github.com/hashicorp/raft"

	"github.com/assent-tx/assent/internal/test/support/testkit"
)

// A heartbeat gets a response while the library's main goroutine is busy, but only that goroutine may change
// the term and the state.
func TestHeartbeatLeavesStateToMainGoroutine(t *testing.T) {
	t.Parallel()
	c := newManualCluster(t, 3)
	from, to := c.nodes[0], c.nodes[1]
	g := to.log.groups[0]

	blocked, release := make(chan struct{}), make(chan struct{})
	unblock := sync.OnceFunc(func() { close(release) })
	defer unblock()
	g.raft.RegisterObserver(raft.NewObserver(nil, false, func(o *raft.Observation) bool {
		if _, ok := o.Data.(raft.RequestVoteRequest); ok { // observed on the main goroutine
			close(blocked)
			<-release
		}
		return false
	}))
	g.transport.deliver(localRPC(&raft.RequestVoteRequest{RPCHeader: g.transport.header()}))
	<-blocked

	heartbeat := func(term uint64) (response raft.AppendEntriesResponse) {
		t.Helper()
		sender := from.log.groups[0].transport
		request := &raft.AppendEntriesRequest{RPCHeader: sender.header(), Term: term}
		if err := sender.AppendEntries(raft.ServerID(to.id), raft.ServerAddress(to.id), request, &response); err != nil {
			t.Fatal(err)
		}
		return response
	}
	for range 3 { // more than can be queued
		if r := heartbeat(7); !r.Success || r.Term != 7 {
			t.Fatalf("the response to a newer leader is %+v", r)
		}
	}
	if term := g.raft.CurrentTerm(); term != 1 {
		t.Errorf("the term became %d while the main goroutine was busy, want 1", term)
	}
	unblock()
	testkit.Await(c.t, "the heartbeat is processed", func() bool { return g.raft.CurrentTerm() == 7 && g.Leader() == from.id })
	if r := heartbeat(6); r.Success || r.Term != 7 {
		t.Errorf("the response to an older leader is %+v", r)
	}
}
