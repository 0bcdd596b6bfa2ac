package rabbitmq

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"sync"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"
)

// closeTimeout limits the closing handshake, which a blocked connection never completes.
const closeTimeout = time.Second

// maxClosingChannels limits the channels that are still closing after a failed call. The broker does not close a
// channel until the queues have confirmed the channel's messages, so an unavailable queue leaves one channel behind for
// each message. Only closing the connection gets rid of those channels.
const maxClosingChannels = 256

var errNoResponse = errors.New("no response from RabbitMQ")

// connection is one AMQP connection with a pool of channels. Each call has a channel to itself, so a return or a
// channel error always belongs to that call.
type connection struct {
	*amqp.Connection
	id      string // of the broker; empty if it is not known
	socket  net.Conn
	setUp   func(*amqp.Channel) error // puts a new channel into its mode
	slots   chan struct{}             // one element per channel in use
	closing chan struct{}             // one element per channel that is closing, and has given up its slot
	clogged chan struct{}             // gets an element when closing is full, and another channel does not close
	workers sync.WaitGroup

	closes chan *amqp.Error
	blocks chan amqp.Blocking

	mu      sync.Mutex
	idle    []*channel
	blocked error // not nil while the broker does not read from this connection
	closed  bool
}

type channel struct {
	*amqp.Channel
	returns chan amqp.Return
	closes  chan *amqp.Error
}

// closingConn closes the socket when a read fails. The library closes the socket only once all writers have returned,
// so after a missed heartbeat the library would wait for a write to a dead peer.
type closingConn struct {
	net.Conn
	socket net.Conn // below TLS
}

func (c closingConn) Read(p []byte) (int, error) {
	n, err := c.Conn.Read(p)
	if err != nil {
		_ = c.socket.Close()
	}
	return n, err
}

// dial connects to one host. name is shown in the broker's list of connections.
func dial(ctx context.Context, t *target, host, name string, maxChannels int, setUp func(*amqp.Channel) error) (*connection, error) {
	ctx, cancel := context.WithTimeout(ctx, t.connectTimeout)
	defer cancel()
	socket, err := (&net.Dialer{}).DialContext(ctx, "tcp", host)
	if err != nil {
		return nil, err
	}
	stream := socket
	if t.tls != nil {
		config := t.tls.Clone()
		if config.ServerName == "" {
			config.ServerName, _, _ = net.SplitHostPort(host) // valid, since the dial succeeded
		}
		secure := tls.Client(socket, config)
		if err := secure.HandshakeContext(ctx); err != nil {
			_ = socket.Close()
			return nil, err
		}
		stream = secure
	}
	config := t.config
	if plain, ok := config.SASL[0].(*amqp.PlainAuth); ok && t.password != nil {
		config.SASL = []amqp.Authentication{&amqp.PlainAuth{Username: plain.Username, Password: t.password.Fresh()}}
	}
	config.Properties = amqp.NewConnectionProperties()
	config.Properties.SetClientConnectionName(name)
	keep := context.AfterFunc(ctx, func() { _ = socket.Close() })
	conn, err := amqp.Open(closingConn{stream, socket}, config)
	if !keep() {
		err = fmt.Errorf("no AMQP handshake with %s: %w", host, ctx.Err())
	}
	if err != nil {
		_ = socket.Close()
		return nil, err
	}
	slots := min(maxChannels, int(conn.Config.ChannelMax))
	closing := min(maxClosingChannels, int(conn.Config.ChannelMax)-slots)
	return &connection{
		Connection: conn, socket: socket, setUp: setUp,
		slots: make(chan struct{}, slots), closing: make(chan struct{}, closing), clogged: make(chan struct{}, 1),
		closes: conn.NotifyClose(make(chan *amqp.Error, 1)), blocks: conn.NotifyBlocked(make(chan amqp.Blocking, 1)),
	}, nil
}

// use runs work with a channel. The library's methods ignore contexts and can block for as long as a resource
// alarm lasts, so work runs in a goroutine that may outlive the call. Each such goroutine counts in slots or in closing.
func (c *connection) use(ctx context.Context, work func(*channel) error) error {
	if err := c.blockage(); err != nil {
		return err
	}
	select {
	case c.slots <- struct{}{}:
	case <-ctx.Done():
		return c.timeout(ctx)
	}
	result, finished := make(chan error, 1), make(chan struct{})
	c.mu.Lock()
	if c.closed {
		c.mu.Unlock()
		<-c.slots
		return notConnected(amqp.ErrClosed)
	}
	c.workers.Go(func() {
		defer close(finished)
		ch, err := c.take()
		if err != nil {
			result <- fmt.Errorf("open a channel: %w", err)
			return
		}
		if err = work(ch); err == nil {
			c.put(ch)
		}
		result <- err
		if err != nil { // a confirm or a return may still arrive, so the channel cannot be reused
			_ = ch.Close()
		}
	})
	c.mu.Unlock()
	var err error
	select {
	case err = <-result:
	case <-ctx.Done():
		err = ctx.Err()
	}
	if err == nil {
		<-c.slots
		return nil
	}
	go c.retire(finished)
	if errors.Is(err, ctx.Err()) {
		return c.timeout(ctx)
	}
	return err
}

// retire frees the slot of a call that has failed, so that a channel which does not close delays no other call.
// finished is closed when the call's goroutine ends, which is at the latest when the connection is closed.
func (c *connection) retire(finished <-chan struct{}) {
	select {
	case c.closing <- struct{}{}:
		<-c.slots
		<-finished
		<-c.closing
		return
	default:
	}
	// c.closing is full. With a low channel_max it never has room, so give the channel time to close normally before
	// asking for a new connection.
	for {
		select {
		case <-finished:
			<-c.slots
			return
		case <-time.After(closeTimeout):
		}
		if c.blockage() == nil { // a new connection would be blocked too
			select {
			case c.clogged <- struct{}{}:
			default:
			}
		}
	}
}

func (c *connection) timeout(ctx context.Context) error {
	if err := c.blockage(); err != nil {
		return err
	}
	return fmt.Errorf("%w: %w", errNoResponse, ctx.Err())
}

func (c *connection) take() (*channel, error) {
	c.mu.Lock()
	for len(c.idle) > 0 {
		ch := c.idle[len(c.idle)-1]
		c.idle = c.idle[:len(c.idle)-1]
		if !ch.IsClosed() {
			c.mu.Unlock()
			return ch, nil
		}
	}
	c.mu.Unlock()
	ch, err := c.Channel()
	if err != nil {
		return nil, err
	}
	if err := c.setUp(ch); err != nil {
		_ = ch.Close()
		return nil, err
	}
	// A channel has at most maxPipelined messages in flight, so the library never finds these buffers full.
	return &channel{ch, ch.NotifyReturn(make(chan amqp.Return, maxPipelined)), ch.NotifyClose(make(chan *amqp.Error, 1))}, nil
}

func (c *connection) put(ch *channel) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.idle = append(c.idle, ch)
}

func (c *connection) blockage() error {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.blocked
}

func (c *connection) setBlocked(b amqp.Blocking) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.blocked = nil
	if b.Active {
		c.blocked = fmt.Errorf("a resource alarm in RabbitMQ blocks publishers: %s", b.Reason)
	}
}

// abandoned reports whether close has been called.
func (c *connection) abandoned() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.closed
}

// close ends the connection, and waits for the work on it.
func (c *connection) close() {
	c.mu.Lock()
	c.closed = true
	c.mu.Unlock()
	var draining sync.WaitGroup
	draining.Go(func() {
		for range c.blocks { // the library's reader waits for these to be received
		}
	})
	timer := time.AfterFunc(closeTimeout, func() { _ = c.socket.Close() })
	_ = c.Close() // fails if the connection is already lost
	timer.Stop()
	_ = c.socket.Close()
	draining.Wait()
	c.workers.Wait()
}

// cause returns the reason for which the channel was closed, or else err. The library's methods often report only that
// the channel is closed.
func (ch *channel) cause(err error) error {
	if ch.IsClosed() {
		if reason := <-ch.closes; reason != nil {
			return reason
		}
	}
	return err
}
