package peer

import (
	"context"
	"errors"
	"io"
	"syscall"
)

// When a process dies, its operating system closes the process's connections and refuses new connections. Other nodes
// can act on those signs at once, whereas silence takes a timeout to detect.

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

// Down reports whether a member's process appears to be dead. Two conditions must hold: the member has no open
// connection to this node, and the address at which the member was last reached refuses connections.
//
// Neither condition is enough alone. A firewall may reject connections to a member that still sends heartbeats, and a
// proxy may reset the connections of a healthy member.
func (p *Port) Down(ctx context.Context, member string) bool {
	p.mu.Lock()
	address := p.lastDials[member].at
	p.mu.Unlock()
	if address == "" || p.connectedFrom(member) {
		return false
	}
	c, err := p.connect(ctx, address, hello{Cluster: p.cfg.Cluster(), From: p.cfg.Self, To: member, Kind: kindCall})
	if err == nil {
		_ = c.Close()
	}
	return errors.Is(err, syscall.ECONNREFUSED) && !p.connectedFrom(member)
}

// connectedFrom reports whether a connection that the member dialed is open. The connections that this node dialed
// prove nothing: an idle connection may have no reader, so this node would not notice that the connection has ended.
func (p *Port) connectedFrom(member string) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	for c := range p.conns {
		if c.address == "" && c.member == member {
			return true
		}
	}
	return false
}

func closedByPeer(err error) bool {
	return hungUp(err) || errors.Is(err, syscall.EPIPE) || errors.Is(err, io.ErrUnexpectedEOF)
}
