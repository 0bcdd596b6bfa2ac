package peer

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"sync"
	"time"
)

const (
	// windowBytes is the flow control window: how many bytes a channel may send that the other end has not read yet.
	// Both ends assume this value, so it is part of the wire format.
	windowBytes = 1 << 20
	// dataFrameBytes is the largest payload of a data frame. It is small, so that busy channels take turns on the
	// stream.
	dataFrameBytes = 32 << 10
)

// channel is one shard's Raft connection, multiplexed with others over a shared TCP connection (a stream). It
// implements net.Conn.
type channel struct {
	stream *stream
	id     uint32

	reader, writer waiter

	// The remaining fields are guarded by stream.mu. Offsets wrap around, so only their differences matter.
	unread   bytes.Buffer
	received uint32 // offset just past the last byte received
	credited uint32 // read offset that this end last reported to the sender, in a frameCredit
	sent     uint32 // offset of the next byte to send
	consumed uint32 // offset up to which the other end has read; sent - consumed <= windowBytes
	err      error  // why the channel ended, or nil; an ended channel is removed from stream.channels
}

// waiter blocks the reader or the writer of a channel.
type waiter struct {
	turn  sync.Mutex // held for a whole Read or Write; guards timer
	timer *time.Timer
	wake  chan struct{}

	// Guarded by stream.mu.
	deadline time.Time
	waiting  bool
}

func (s *stream) newChannelLocked(id uint32) *channel {
	c := &channel{stream: s, id: id}
	c.reader.wake, c.writer.wake = make(chan struct{}, 1), make(chan struct{}, 1)
	s.channels[id] = c
	return c
}

func (w *waiter) expired() bool { return !w.deadline.IsZero() && time.Until(w.deadline) <= 0 }

// wait unlocks mu, blocks, and locks mu again. It stops blocking when notify is called, when the deadline passes, or
// when the Go channel passed as the second argument is closed. Spurious wakeups are possible.
func (w *waiter) wait(mu *sync.Mutex, also <-chan struct{}) {
	var timeout <-chan time.Time
	if !w.deadline.IsZero() {
		if w.timer == nil {
			w.timer = time.NewTimer(0)
		}
		w.timer.Reset(time.Until(w.deadline))
		defer w.timer.Stop()
		timeout = w.timer.C
	}
	w.waiting = true
	mu.Unlock()
	select {
	case <-w.wake:
	case <-also:
	case <-timeout:
	}
	mu.Lock()
	w.waiting = false
}

func (w *waiter) notify() {
	if w.waiting {
		signal(w.wake)
	}
}

func (w *waiter) setDeadline(t time.Time) {
	// Wake the waiter only if the deadline moves earlier. The waiter notices a later deadline when its old timer fires.
	if !t.IsZero() && (w.deadline.IsZero() || t.Before(w.deadline)) {
		w.notify()
	}
	w.deadline = t
}

// Read returns data that arrived before the other end closed the channel, and then io.EOF.
func (c *channel) Read(b []byte) (int, error) {
	c.reader.turn.Lock()
	defer c.reader.turn.Unlock()
	s := c.stream
	s.mu.Lock()
	defer s.mu.Unlock()
	for c.unread.Len() == 0 {
		switch {
		case errors.Is(c.err, io.EOF):
			return 0, io.EOF
		case c.err != nil:
			return 0, c.err
		case c.reader.expired():
			return 0, os.ErrDeadlineExceeded
		}
		c.reader.wait(&s.mu, nil)
	}
	n, _ := c.unread.Read(b) // fails only on an empty buffer
	if c.unread.Len() == 0 && c.unread.Cap() > keptBufferBytes {
		c.unread = bytes.Buffer{}
	}
	if consumed := c.received - uint32(c.unread.Len()); consumed-c.credited >= windowBytes/4 && c.err == nil {
		c.credited = consumed
		s.sendLocked(frame{kind: frameCredit, channel: c.id, value: consumed})
	}
	return n, nil
}

// Write returns once b is in the stream's queue.
func (c *channel) Write(b []byte) (int, error) {
	c.writer.turn.Lock()
	defer c.writer.turn.Unlock()
	s := c.stream
	s.mu.Lock()
	defer s.mu.Unlock()
	written := 0
	for {
		n := min(len(b)-written, dataFrameBytes, int(windowBytes-(c.sent-c.consumed)))
		switch {
		case c.err != nil:
			return written, c.err
		case written == len(b):
			return written, nil
		case c.writer.expired():
			return written, os.ErrDeadlineExceeded
		case n == 0:
			c.writer.wait(&s.mu, nil)
		case len(s.queue) >= channelQueueBytes:
			if s.drained == nil {
				s.drained = make(chan struct{})
			}
			c.writer.wait(&s.mu, s.drained)
		default:
			s.sendLocked(frame{kind: frameData, channel: c.id, value: c.sent, payload: b[written : written+n]})
			c.sent += uint32(n)
			written += n
		}
	}
}

// receiveLocked handles a frame of this channel. An invalid frame closes the channel, with an error at both ends.
func (c *channel) receiveLocked(f frame) error {
	var invalid error
	switch {
	case f.kind == frameClose && len(f.payload) == 0:
		c.endLocked(errChannelClosed)
	case f.kind == frameClose:
		c.endLocked(fmt.Errorf("%w: %.200q", ErrRefused, f.payload))
	case f.kind == frameCredit && f.value-c.consumed > c.sent-c.consumed:
		invalid = fmt.Errorf("unrequested frame: credit up to offset %d, but offsets %d to %d are in flight", f.value, c.consumed, c.sent)
	case f.kind == frameCredit:
		c.consumed = f.value
		c.writer.notify()
	case f.value != c.received:
		invalid = fmt.Errorf("duplicate or missing frame: data at offset %d, expected %d", f.value, c.received)
	case int(c.received-c.credited)+len(f.payload) > windowBytes:
		invalid = fmt.Errorf("oversized frame: it exceeds the channel's window of %d bytes", windowBytes)
	default:
		c.unread.Write(f.payload)
		c.received += uint32(len(f.payload))
		c.reader.notify()
	}
	if invalid != nil {
		c.closeLocked(invalid.Error())
		c.err = invalid
	}
	return invalid
}

var errChannelClosed = fmt.Errorf("the other node closed the channel: %w", io.EOF)

func (c *channel) endLocked(err error) {
	c.err = err
	delete(c.stream.channels, c.id)
	c.reader.notify()
	c.writer.notify()
}

// closeLocked closes the channel from this end. The other end gets reason as an error, or io.EOF if reason is empty.
func (c *channel) closeLocked(reason string) {
	if c.err == nil {
		c.stream.sendLocked(frame{kind: frameClose, channel: c.id, payload: []byte(reason)})
	}
	c.unread = bytes.Buffer{}
	c.endLocked(net.ErrClosed)
}

// Close implements net.Conn. Data that was written before is still delivered.
func (c *channel) Close() error {
	c.stream.mu.Lock()
	defer c.stream.mu.Unlock()
	c.closeLocked("")
	return nil
}

// SetDeadline implements net.Conn.
func (c *channel) SetDeadline(t time.Time) error {
	return errors.Join(c.SetReadDeadline(t), c.SetWriteDeadline(t))
}

// SetReadDeadline implements net.Conn.
func (c *channel) SetReadDeadline(t time.Time) error {
	c.stream.mu.Lock()
	defer c.stream.mu.Unlock()
	c.reader.setDeadline(t)
	return nil
}

// SetWriteDeadline implements net.Conn.
func (c *channel) SetWriteDeadline(t time.Time) error {
	c.stream.mu.Lock()
	defer c.stream.mu.Unlock()
	c.writer.setDeadline(t)
	return nil
}

// LocalAddr implements net.Conn.
func (c *channel) LocalAddr() net.Addr { return c.stream.conn.LocalAddr() }

// RemoteAddr implements net.Conn.
func (c *channel) RemoteAddr() net.Addr { return c.stream.conn.RemoteAddr() }
