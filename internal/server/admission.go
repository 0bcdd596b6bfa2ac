package server

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/assent-tx/assent/internal/reason"
	"github.com/assent-tx/assent/internal/rest"
)

// work is what a request asks for, as far as admission cares.
type work uint8

const (
	query      work = iota // and everything else that ends or explains what exists
	submission             // new work: refused first
	step                   // more of what has begun
)

// smallBytes is a body that is taken whatever the others hold, unless it is new work: what
// they wait for is mostly such a step of another transaction. One of unknown length counts
// as the largest.
const smallBytes = 4 << 10

// arrival is what is known of a request before its body counts, whichever way it came.
type arrival struct {
	header      func(name string) []string // of a REST request; of a gRPC call, its metadata
	bytes       int64                      // of the body
	connections int64                      // that the request has for itself: 1 in REST, 0 in gRPC
}

// admit is what each request has to pass behind the gate, over both protocols. Who is let in calls leave
// with the answer.
func (s *Server) admit(m *method, a arrival) (leave func(), err error) {
	if err := s.checkAddressee(a.header(rest.ClusterHeader)); err != nil {
		return nil, err
	}
	release, err := s.admission.hold(m.work, a.connections)
	if err != nil {
		return nil, err
	}
	done, err := s.admission.enter(m.work, a.bytes)
	if err != nil {
		release()
		return nil, err
	}
	return func() {
		done()
		release()
	}, nil
}

// admission bounds what is being worked on, over both protocols.
type admission struct {
	limits   *Limits
	requests atomic.Int64
	bytes    atomic.Int64
	// submissions are those of the requests that are new work.
	submissions atomic.Int64
	connections atomic.Int64 // that REST requests hold: one each
	draining    atomic.Bool  // no new work: the process is about to end
}

// enter takes a place for a request of so many body bytes; leave gives it back.
func (a *admission) enter(w work, bytes int64) (leave func(), err error) {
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
		notReady := reason.New(reason.NotReady, "try again: it is being restarted, or replaced", "the coordinator is shutting down")
		notReady.RetryAfterMs = 1000
		err = notReady
	case requests > limit:
		err = reason.New(reason.Overloaded, "try again later, with fewer requests at a time", "%d requests are being worked on", requests-1)
	case w != query && held > heldLimit && (w == submission || bytes > smallBytes):
		err = reason.New(reason.Overloaded, "try again later", "the bodies of unanswered requests hold %d bytes", held-bytes)
	}
	if err != nil {
		leave()
		return nil, err
	}
	return leave, nil
}

// hold takes a REST request's connection for as long as it is worked on. New work leaves some
// to others: health checks, questions, commits.
func (a *admission) hold(w work, connections int64) (leave func(), err error) {
	held, limit := a.connections.Add(connections), int64(a.limits.MaxConnections)
	leave = func() { a.connections.Add(-connections) }
	if w == submission && connections > 0 && held > limit-limit/8 {
		leave()
		return nil, reason.New(reason.Overloaded, "try again later, with fewer requests at a time, or over gRPC, where they share a connection; the coordinator's limit of open files bounds its connections",
			"%d of %d connections have a request that is being worked on", held-1, limit)
	}
	return leave, nil
}

// deadline bounds a request's wait a little before asked is over, so that the
// current state is answered in time. Zero: the client set none.
func (l *Limits) deadline(ctx context.Context, asked time.Duration) (context.Context, context.CancelFunc) {
	if asked <= 0 {
		asked = l.RequestTimeout
	}
	asked = min(asked, l.MaxTimeout)
	return context.WithTimeout(ctx, asked-min(asked/10, 250*time.Millisecond))
}
