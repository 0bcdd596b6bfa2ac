package server

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/assent-tx/assent/internal/core/flow"
	"github.com/assent-tx/assent/internal/node/server/rest"
	"github.com/assent-tx/assent/internal/protocol/reason"
)

// workClass classifies a request for admission control.
type workClass uint8

const (
	query      workClass = iota // reads, and anything else that finishes or inspects existing work
	submission                  // new work, which is rejected first under load
	step                        // a further step of an open transaction
)

// smallBytes is the body size up to which a step is admitted however many bytes other requests hold,
// because those requests are usually waiting for just such a step of another transaction. It does not
// apply to new work. A body of unknown length counts as the maximum size.
const smallBytes = 4 << 10

// arrival is the protocol-independent description of a request that admission control needs.
type arrival struct {
	header      func(name string) []string // REST headers or gRPC metadata
	identity    string                     // empty without authentication
	bytes       int64                      // size of the body
	connections int64                      // connections used exclusively: 1 for REST, 0 for gRPC
}

// admit applies admission control to a request that has passed the gate, for both protocols. If the
// request is admitted, the caller must call finish once the response is ready.
func (s *Server) admit(m *method, a arrival) (finish func(), err error) {
	if err := s.checkClusterID(a.header(rest.ClusterHeader)); err != nil {
		return nil, err
	}
	return s.admission.reserve(m.work, a)
}

// reserve takes a request's place under each limit, until finish is called.
func (a *admission) reserve(w workClass, r arrival) (finish func(), err error) {
	unshare, err := a.takeShare(w, r.identity, r.connections)
	if err != nil {
		return nil, err
	}
	release, err := a.hold(w, r.connections)
	if err != nil {
		unshare()
		return nil, err
	}
	done, err := a.enter(w, r.bytes)
	if err != nil {
		release()
		unshare()
		return nil, err
	}
	return func() {
		done()
		release()
		unshare()
	}, nil
}

// admission limits the requests in flight, across both protocols.
type admission struct {
	limits   *Limits
	requests atomic.Int64
	bytes    atomic.Int64
	// submissions counts the requests in flight that are new work.
	submissions atomic.Int64
	connections atomic.Int64 // held by REST requests, one each
	shares      shares
	draining    atomic.Bool // the process is shutting down and rejects new work
}

// enter reserves capacity for a request with a body of the given size. leave releases it.
func (a *admission) enter(w workClass, bytes int64) (leave func(), err error) {
	requests, held := a.requests.Add(1), a.bytes.Add(bytes)
	if w == submission {
		a.submissions.Add(1)
	}
	leave = func() {
		a.requests.Add(-1)
		a.bytes.Add(-bytes)
		if w == submission {
			a.submissions.Add(-1)
		}
	}
	limit, heldLimit := int64(a.limits.MaxRequestsInFlight), a.limits.MaxRequestBytesInFlight
	if w != submission {
		limit += max(limit/8, 1)
		heldLimit += heldLimit / 8
	}
	switch {
	case w == submission && a.draining.Load():
		notReady := reason.New(reason.NotReady, "retry: it is being restarted or replaced", "the coordinator is shutting down")
		notReady.RetryAfterMs = 1000
		err = notReady
	case requests > limit:
		err = flow.Requests.Reject(requests - 1)
	case w != query && held > heldLimit && (w == submission || bytes > smallBytes):
		err = flow.RequestBytes.Reject(held - bytes)
	}
	if err != nil {
		leave()
		return nil, err
	}
	return leave, nil
}

// hold counts a REST request's connection as busy while the request is in flight. New work may not use
// the last eighth of the connections, which is kept for health checks, queries and commits.
func (a *admission) hold(w workClass, connections int64) (leave func(), err error) {
	held, limit := a.connections.Add(connections), int64(a.limits.MaxConnections)
	leave = func() { a.connections.Add(-connections) }
	if w == submission && connections > 0 && held > a.limits.connectionsForNewWork() {
		leave()
		return nil, flow.Connections.Reject(held-1, limit)
	}
	return leave, nil
}

func (l *Limits) connectionsForNewWork() int64 { return int64(l.MaxConnections - l.MaxConnections/8) }

// deadline returns a context that expires slightly before the client's timeout, so that a response
// with the current state arrives in time. 0 means that the client set no timeout.
func (l *Limits) deadline(ctx context.Context, timeout time.Duration) (context.Context, context.CancelFunc) {
	if timeout <= 0 {
		timeout = l.RequestTimeout
	}
	timeout = min(timeout, l.MaxTimeout)
	return context.WithTimeout(ctx, timeout-min(timeout/10, 250*time.Millisecond))
}
