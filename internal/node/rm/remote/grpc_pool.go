package remote

import (
	"context"
	"net"
	"net/url"
	"slices"
	"sync"
	"time"

	"google.golang.org/grpc/codes"
)

const (
	// callsPerChannel is below the usual stream limits of servers. A connection reaches only one address, so the limit
	// also spreads a busy service's calls over the servers behind its name.
	callsPerChannel = 16
	// maxKeptChannels bounds the memory of idle channels, which take about 45 KiB each. Beyond it, a channel is closed
	// after its last call.
	maxKeptChannels = 4096

	// A TCP balancer chooses a server only for a new connection. So a channel is retired once it has got nothing but server
	// errors, at least minServerErrors of them, for minFailingTime. That time also limits the handshakes during an outage.
	minServerErrors = 3
	minFailingTime  = time.Second
)

// channels shares the connections to gRPC servers among calls. It dials on demand, and sends no pings, since servers
// close the connections of clients that ping too often. It finds a dead peer by a call that gets no response.
type channels struct {
	t *Transport

	mu     sync.Mutex
	byHost map[channelKey][]*sharedChannel // those that take new calls, oldest first
	count  int                             // of the channels in byHost
}

type channelKey struct{ scheme, host string }

// sharedChannel is a channel with the state that channels.mu guards.
type sharedChannel struct {
	*channel
	key       channelKey
	opened    time.Time
	responded time.Time // when a call last got a response
	calls     int
	retired   bool        // it takes no more calls, and is closed after its last
	idle      *time.Timer // restarted whenever its last call ends

	serverErrors int       // since the last other response
	failingSince time.Time // when the first of those errors arrived
}

// serverErrorCodes are the statuses that another server might not return for the same call.
var serverErrorCodes = []codes.Code{
	codes.Unknown, codes.DeadlineExceeded, codes.Unimplemented, codes.Internal, codes.Unavailable, codes.DataLoss,
}

func (ch *sharedChannel) recordResponse(code codes.Code, now time.Time) {
	ch.responded = now
	if !slices.Contains(serverErrorCodes, code) {
		ch.serverErrors = 0
		return
	}
	if ch.serverErrors == 0 {
		ch.failingSince = now
	}
	ch.serverErrors++
}

func (ch *sharedChannel) serverFails() bool {
	return ch.serverErrors >= minServerErrors && ch.responded.Sub(ch.failingSince) >= minFailingTime
}

// open starts to dial a channel, which the caller must close. The transport's Close also closes it.
func (s *channels) open(u *url.URL) *channel {
	ctx, cancel := context.WithCancel(s.t.ctx)
	ch := &channel{close: cancel, dialed: make(chan struct{})}
	if !s.t.start(func() { ch.run(ctx, s.t.pool, u) }) {
		ch.dialErr = errPoolClosed
		close(ch.dialed)
	}
	return ch
}

// call makes a unary call. If the server has closed or drained the connection, and the call was therefore not sent, it
// is tried once on a new connection.
func (s *channels) call(ctx context.Context, u *url.URL, request []byte) *exchange {
	for openedAfter := (time.Time{}); ; {
		began := time.Now()
		ch := s.take(u, openedAfter)
		x := ch.invoke(ctx, u.Path, request)
		stale := x.err != nil && !x.sent.Load() && ch.greeted.Load() && ctx.Err() == nil
		s.release(ch, x, began, stale)
		if !stale || !openedAfter.IsZero() {
			return x
		}
		openedAfter = began // the host's older connections are probably stale too
	}
}

// take reserves a place on a channel that was opened after the given time. It prefers old channels, so that the others
// become idle when the load falls.
func (s *channels) take(u *url.URL, openedAfter time.Time) *sharedChannel {
	key := channelKey{u.Scheme, u.Host}
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, ch := range s.byHost[key] {
		if ch.calls < callsPerChannel && ch.opened.After(openedAfter) {
			ch.calls++
			return ch
		}
	}
	ch := &sharedChannel{channel: s.open(u), key: key, opened: time.Now(), calls: 1}
	ch.idle = time.AfterFunc(s.t.pool.cfg.IdleConnTimeout, func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		if ch.calls == 0 {
			s.retire(ch)
		}
	})
	s.byHost[key] = append(s.byHost[key], ch)
	s.count++
	return ch
}

// release ends a call that began at the given time.
func (s *channels) release(ch *sharedChannel, x *exchange, began time.Time, stale bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	ch.calls--
	switch {
	case x.err == nil:
		ch.recordResponse(x.status.Code(), time.Now())
		if !ch.retired && ch.serverFails() {
			s.retire(ch)
			s.suspect(ch, ch.failingSince)
		}
	case x.conn == nil, stale:
		s.retire(ch)
	case ch.responded.Before(began): // otherwise the server is alive, and only this call was slow
		s.retire(ch)
		s.suspect(ch, began)
	}
	switch {
	case ch.calls > 0:
	case ch.retired, s.count > maxKeptChannels:
		s.retire(ch)
	default:
		ch.idle.Reset(s.t.pool.cfg.IdleConnTimeout)
	}
}

// suspect is pool.suspect for a channel that has been silent or failing since the given time. The machine's silent channels
// are retired too, because each of them would cost as much time again. s.mu must be held.
func (s *channels) suspect(failed *sharedChannel, since time.Time) {
	machine := failed.conn.raw.RemoteAddr().String()
	for _, ch := range slices.Clone(s.byHost[failed.key]) {
		if !ch.responded.IsZero() && ch.responded.Before(since) && ch.conn.raw.RemoteAddr().String() == machine {
			s.retire(ch)
		}
	}
	if address, _, err := net.SplitHostPort(machine); err == nil {
		s.t.pool.names.Avoid(failed.conn.name, address)
	}
}

// retire keeps new calls off a channel, and closes it if it has no calls. It may be repeated. s.mu must be held.
func (s *channels) retire(ch *sharedChannel) {
	if !ch.retired {
		ch.retired = true
		s.count--
		s.byHost[ch.key] = slices.DeleteFunc(s.byHost[ch.key], func(other *sharedChannel) bool { return other == ch })
		if len(s.byHost[ch.key]) == 0 {
			delete(s.byHost, ch.key)
		}
	}
	if ch.calls == 0 {
		ch.idle.Stop()
		ch.close()
	}
}
