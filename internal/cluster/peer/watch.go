package peer

import (
	"context"
	"errors"
	"io"
	"syscall"
)

// When a process dies, its operating system closes its connections and refuses new ones. Other nodes can act
// on that at once, whereas silence takes a timeout to detect.

// OnDisconnect registers f to be called when a member closes or resets a long-lived connection that this node
// dialed. f may be called several times for one failure, and must not block.
func (p *Port) OnDisconnect(f func(member string)) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.watchers = append(p.watchers, f)
}

// noteHangup notifies the watchers if err shows that the other end has closed a watched connection.
func (c *conn) noteHangup(err error) {
	if err == nil || !closedByPeer(err) || !c.watched.CompareAndSwap(true, false) {
		return
	}
	c.port.mu.Lock()
	watchers := c.port.watchers
	c.port.mu.Unlock()
	for _, f := range watchers {
		f(c.member)
	}
}

// Down reports whether nothing serves the address at which member was last reached: a new connection is
// refused, or closed without a response, which is how a proxy passes on a refusal. A timeout proves nothing,
// so Down then returns false.
func (p *Port) Down(ctx context.Context, member string) bool {
	p.mu.Lock()
	address := p.dialled[member].at
	p.mu.Unlock()
	if address == "" {
		return false
	}
	c, err := p.connect(ctx, address, hello{Cluster: p.cfg.Cluster(), From: p.cfg.Self, To: member, Kind: kindCall})
	if err == nil {
		_ = c.Close()
	}
	return errors.Is(err, syscall.ECONNREFUSED) || closedByPeer(err)
}

func closedByPeer(err error) bool {
	return hungUp(err) || errors.Is(err, syscall.EPIPE) || errors.Is(err, io.ErrUnexpectedEOF)
}
