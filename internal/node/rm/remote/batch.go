package remote

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"sync"
	"time"

	"github.com/assent-tx/assent/internal/node/rm/queue"
	"github.com/assent-tx/assent/internal/protocol/batch"
)

// callBatch is one request that carries several calls. Each call keeps its goroutine and its deadline, and may leave
// at any time. The request ends when the last one has left.
type callBatch struct {
	batcher *batcher
	req     outgoing // only send's goroutine uses it

	mu        sync.Mutex
	members   []*member // a call's id is its index plus 1; appending also takes batcher.mu
	bytes     int       // upper bound on the size of the request's body
	waiting   int       // members without an outcome
	sent      bool      // the lines of the members that were waiting then may have been written
	responded bool      // a member has received its line
	gaveUp    bool      // a member has left without its line
	timedOut  bool      // one of them had waited for its whole timeout

	conn       queue.Deadliner    // the connection in use, or nil
	cancelDial context.CancelFunc // nil until send starts
}

// member is a call in a batch. Its req and buf may be used only under callBatch.mu, and only until it has ended.
type member struct {
	attempt *queue.Attempt
	path    string
	req     *outgoing
	buf     *bytes.Buffer // receives the response body

	ended   bool
	outcome outcome
	done    chan struct{} // closed when ended is set
}

// outcome is what became of a call in a batch: a response, an error, or the advice to send it alone.
type outcome struct {
	resp      *response
	err       error
	alone     bool
	delivered bool // with alone: the call may have been executed already
}

// endOfResponseTimeout is how long a response may stay open after its last line, before its connection is closed
// instead of reused.
const endOfResponseTimeout = time.Second

// notSent returns an error for which neverConnected holds.
func notSent(cause error) error { return &net.OpError{Op: "dial", Net: "tcp", Err: cause} }

// add adds a call whose line has at most size bytes. It returns false if the batch is full.
func (b *callBatch) add(m *member, size int) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	if len(b.members) == batch.MaxCalls || b.bytes+size > batch.MaxBytes {
		return false
	}
	b.members, b.bytes, b.waiting = append(b.members, m), b.bytes+size, b.waiting+1
	return true
}

// deadlineTimer adapts a timer to queue.Deadliner.
type deadlineTimer struct{ *time.Timer }

// SetDeadline implements queue.Deadliner.
func (d deadlineTimer) SetDeadline(t time.Time) error {
	d.Reset(time.Until(t))
	return nil
}

var timers = sync.Pool{New: func() any { return time.NewTimer(time.Hour) }}

// wait returns the outcome of a call, at its deadline at the latest.
func (b *callBatch) wait(m *member) outcome {
	timer := timers.Get().(*time.Timer)
	_ = m.attempt.Take(deadlineTimer{timer}) // cannot fail
	select {
	case <-m.done:
	case <-timer.C:
		b.mu.Lock()
		b.expire(m)
		b.mu.Unlock()
	}
	m.attempt.Leave()
	timer.Stop()
	timers.Put(timer)
	return m.outcome
}

// expire ends a call whose deadline has passed. b.mu must be held.
func (b *callBatch) expire(m *member) {
	switch {
	case m.ended:
	case b.sent:
		b.gaveUp, b.timedOut = true, b.timedOut || m.attempt.AbandonReason() == ""
		b.end(m, outcome{err: os.ErrDeadlineExceeded})
	default: // Take will omit its line
		b.end(m, outcome{err: notSent(os.ErrDeadlineExceeded)})
	}
}

// end gives a waiting call its outcome. b.mu must be held.
func (b *callBatch) end(m *member, o outcome) {
	m.ended, m.outcome = true, o
	close(m.done)
	b.waiting--
	if b.waiting > 0 {
		return
	}
	if b.cancelDial != nil {
		b.cancelDial()
	}
	if b.conn != nil {
		deadline := time.Now()
		if !b.gaveUp {
			deadline = deadline.Add(endOfResponseTimeout)
		}
		_ = b.conn.SetDeadline(deadline) // fails only if it is already closed
	}
}

// finish gives all calls that are still waiting the same outcome.
func (b *callBatch) finish(o outcome) {
	b.mu.Lock()
	defer b.mu.Unlock()
	for _, m := range b.members {
		if !m.ended && !b.overdue(m) {
			b.end(m, o)
		}
	}
}

// overdue expires a call if its deadline has passed. The service gives up at that time too, and its response must
// not hide the timeout. b.mu must be held.
func (b *callBatch) overdue(m *member) bool {
	if time.Until(m.attempt.Deadline()) > 0 {
		return false
	}
	b.expire(m)
	return true
}

// Deadline implements attempt. It returns the latest deadline of the calls.
func (b *callBatch) Deadline() (latest time.Time) {
	b.mu.Lock()
	defer b.mu.Unlock()
	for _, m := range b.members {
		if m.ended {
			continue
		}
		if deadline := m.attempt.Deadline(); deadline.After(latest) {
			latest = deadline
		}
	}
	return latest
}

var errNoCallLeft = errors.New("all calls of the batch have ended")

// Take implements attempt. It builds the request only now that there is a connection, so that a call that was
// reported as not sent in the meantime is never written.
func (b *callBatch) Take(conn queue.Deadliner) error {
	b.mu.Lock()
	defer b.mu.Unlock()
	body, now := b.req.body[:0], time.Now()
	for i, m := range b.members {
		if m.ended {
			continue
		}
		line := batch.Call{
			ID:      i + 1,
			Path:    m.path,
			Timeout: m.attempt.Announce().Sub(now),
			Names:   m.req.names,
			Values:  m.req.values,
			Body:    m.req.body,
		}
		if line.Timeout <= 0 {
			b.expire(m)
			continue
		}
		body = line.Append(body)
	}
	if b.waiting == 0 {
		return errNoCallLeft
	}
	t := b.batcher.t
	t.stats.batches.Add(1)
	t.stats.calls.Add(uint64(b.waiting))
	b.req, b.sent, b.conn = t.newBatchRequest(b.batcher.service, b.req.url, body), true, conn
	return conn.SetDeadline(time.Time{})
}

// Leave implements attempt.
func (b *callBatch) Leave() {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.conn = nil
}

var batchBodies = sync.Pool{New: func() any { return new([]byte) }}

// send sends the batch, which no further call may join, and ends all of its calls.
func (b *callBatch) send() {
	t := b.batcher.t
	ctx, cancel := context.WithCancel(t.ctx)
	defer cancel()
	b.mu.Lock()
	b.cancelDial = cancel
	b.mu.Unlock()
	b.req.url, _ = t.parseURL(b.batcher.url) // the probe has parsed it
	body := batchBodies.Get().(*[]byte)
	b.req.body = *body
	resp, err := t.pool.roundTrip(ctx, b, &b.req)
	*body, b.req.body = b.req.body, nil
	batchBodies.Put(body)

	rest := outcome{err: err}
	if err == nil {
		t.watchCertificate(resp.conn, &b.req)
		if err = checkStream(resp); err != nil {
			// Such a response says nothing about any call. Most likely the route is gone, as after a downgrade.
			b.Leave()
			resp.drop()
			rest = outcome{alone: true, delivered: true}
		} else {
			err = b.receive(resp)
			rest.err = err
		}
	}
	b.mu.Lock()
	expected := b.waiting == 0 && (isTimeout(err) || ctx.Err() != nil && resp == nil) // the last call has left
	silent := b.timedOut && !b.responded
	b.mu.Unlock()
	switch { // before the calls end, so that their successors go alone
	case silent:
		b.batcher.suspend(errors.New("calls timed out before any response of their batch arrived: the service or a proxy may be buffering it"))
	case err != nil && !expected:
		b.batcher.suspend(fmt.Errorf("batch: %w", err))
	}
	b.finish(rest)
}
