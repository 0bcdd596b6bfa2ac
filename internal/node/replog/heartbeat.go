package replog

import "github.com/hashicorp/raft"

// heartbeatTransport responds to heartbeats on behalf of the Raft library, and then passes the heartbeats to the
// library's main goroutine like any other message.
//
// This avoids a race in the library. By default, the library processes a heartbeat on the connection's goroutine, so
// that a follower with a slow disk still responds. But the library changes the term and the state on that goroutine,
// without synchronizing with the main goroutine. A node that has just won an election could then append entries under
// the next leader's term, or an old term could overwrite a newer term.
//
// The early response is safe because a heartbeat acknowledges no entry, and no read depends on a heartbeat. The
// response only keeps the leader from stepping down.
type heartbeatTransport struct {
	*transport
	store   *store
	pending chan raft.RPC // holds one heartbeat while the main goroutine is busy
}

func (g *group) newHeartbeatTransport() *heartbeatTransport {
	t := &heartbeatTransport{transport: g.transport, store: g.store, pending: make(chan raft.RPC, 1)}
	t.wg.Go(t.deliverPending)
	return t
}

// SetHeartbeatHandler implements raft.Transport. It ignores the library's handler.
func (t *heartbeatTransport) SetHeartbeatHandler(func(raft.RPC)) {
	t.transport.SetHeartbeatHandler(t.handleHeartbeat)
}

// handleHeartbeat responds to a heartbeat, and queues it for the Raft library's main goroutine. It never blocks.
func (t *heartbeatTransport) handleHeartbeat(rpc raft.RPC) {
	response := &raft.AppendEntriesResponse{RPCHeader: t.header(), Term: t.store.term.Load(), LastLog: t.store.last.Load()}
	if request, ok := rpc.Command.(*raft.AppendEntriesRequest); ok && request.Term >= response.Term {
		response.Term, response.Success = request.Term, true
		select {
		case t.pending <- localRPC(request):
		default: // drop this heartbeat: another is already queued, and the leader will send more
		}
	}
	rpc.Respond(response, nil)
}

func (t *heartbeatTransport) deliverPending() {
	for {
		select {
		case rpc := <-t.pending:
			if !t.deliver(rpc) {
				return
			}
		case <-t.closed:
			return
		}
	}
}

// header returns the header of this node's Raft messages.
func (t *transport) header() raft.RPCHeader {
	return raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax, ID: []byte(t.self), Addr: []byte(t.self)}
}

// localRPC wraps a request whose response is not needed.
func localRPC(request any) raft.RPC {
	return raft.RPC{Command: request, RespChan: make(chan raft.RPCResponse, 1)}
}
