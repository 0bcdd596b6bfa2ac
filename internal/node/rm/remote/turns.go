package remote

import (
	"context"
	"net"
)

// turns limits how many TLS handshakes compute at once.
//
// A new leader has no connections, and may need thousands within seconds. If all of those handshakes shared the CPU, each
// would take as long as the whole burst. They would time out together and start again, while Raft and the calls on open
// connections waited behind them.
//
//	admit --> connect --> turn: ClientHello --> wait for the service --> turn: verify and finish
//
// A handshake never holds a turn during I/O, so a service that hangs delays no other. Only one new connection at a time
// queues for a turn, so the handshakes that have begun finish first.
type turns struct {
	computing chan struct{} // has an element for each turn that is held
	admitting chan struct{} // has an element while a new connection queues for a turn
}

func newTurns(limit int) *turns {
	return &turns{computing: make(chan struct{}, limit), admitting: make(chan struct{}, 1)}
}

// admit waits until the handshakes that are ready to compute have had their turns.
func (t *turns) admit(ctx context.Context) error {
	if err := acquire(ctx, t.admitting); err != nil {
		return err
	}
	defer func() { <-t.admitting }()
	if err := acquire(ctx, t.computing); err != nil {
		return err
	}
	<-t.computing
	return nil
}

func acquire(ctx context.Context, semaphore chan<- struct{}) error {
	select {
	case semaphore <- struct{}{}:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// turnTaker is the connection underneath a handshake. It gives up its turn before any I/O, and takes another after a read.
type turnTaker struct {
	net.Conn
	ctx   context.Context //nolint:containedctx // Read has no parameter for it
	turns *turns
	held  bool
}

func (c *turnTaker) take() error {
	err := acquire(c.ctx, c.turns.computing)
	c.held = err == nil
	return err
}

func (c *turnTaker) yield() {
	if c.held {
		c.held = false
		<-c.turns.computing
	}
}

// Read implements net.Conn.
func (c *turnTaker) Read(p []byte) (int, error) {
	c.yield()
	n, err := c.Conn.Read(p)
	if err == nil {
		err = c.take()
	}
	return n, err
}

// Write implements net.Conn.
func (c *turnTaker) Write(p []byte) (int, error) {
	c.yield()
	return c.Conn.Write(p)
}
