package cluster

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/assent-tx/assent/internal/node/cluster/peer"
	"github.com/assent-tx/assent/internal/node/replog"
)

// Two nodes that cannot reach each other may lead different shards, each forming a quorum with a third node. Calls
// between the two leaders are relayed through that third node. A call passes through at most one relay.
//
//	n1 --- "messages" -x- n2
//	n1 --- "relay" {n2, "messages"} --> n3 --- "messages" --> n2

var errRelayedTwice = errors.New("a call can be relayed only once")

// relayInfo returns the members that this node can call directly, and the shards that other members report to lead.
// This node puts both lists in its status, so that nodes that cannot reach a leader can find the leader and a relay.
func (c *Cluster) relayInfo() (reaches []string, leads []leaderReport) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for member, h := range c.peers {
		if time.Since(h.reached) < c.cfg.DownAfter {
			reaches = append(reaches, member)
		}
		if time.Since(h.at) >= c.cfg.DownAfter {
			continue
		}
		for i := range h.status.Shards {
			if s := &h.status.Shards[i]; s.Leading {
				leads = append(leads, leaderReport{s.Shard, member, s.Term})
			}
		}
	}
	// The order of the map must not change the digest of the status.
	slices.Sort(reaches)
	slices.SortFunc(leads, func(a, b leaderReport) int { return cmp.Or(cmp.Compare(a.Shard, b.Shard), cmp.Compare(a.Term, b.Term)) })
	return reaches, leads
}

// via returns the member through which to relay calls to the given destination. It returns "" if the destination is
// directly reachable, or if no member can relay.
func (c *Cluster) via(to string) string {
	c.mu.Lock()
	defer c.mu.Unlock()
	if h := c.peers[to]; h == nil || time.Since(h.reached) < c.cfg.DownAfter {
		return ""
	}
	found := ""
	for member, h := range c.peers { // pick the relay with the lowest id, so that the choice is stable
		if member != to && time.Since(h.reached) < c.cfg.DownAfter && slices.Contains(h.status.Reaches, to) && (found == "" || member < found) {
			found = member
		}
	}
	return found
}

// reachable reports whether a member appears to be reachable, directly or through a relay.
func (c *Cluster) reachable(member string) bool { return c.up(member) || c.via(member) != "" }

// send calls a member, through a relay if it is not directly reachable.
func (c *Cluster) send(ctx context.Context, to, name string, body []byte) ([]byte, error) {
	if via := c.via(to); via != "" {
		c.cfg.Relayed()
		return c.cfg.Port.Call(ctx, via, "relay", encode(relayRequest{to, name, body}))
	}
	return c.cfg.Port.Call(ctx, to, name, body)
}

// handleRelay relays a call to its destination.
func (c *Cluster) handleRelay(ctx context.Context, from peer.Caller, body []byte) ([]byte, error) {
	if !c.trustsPeer(ctx) { // otherwise an unverified caller would gain the trust that this node's certificate has
		return nil, errUnverified
	}
	r := c.running.Load()
	if r == nil || from.Foreign {
		return nil, errNotStarted
	}
	var q relayRequest
	if err := decode(body, &q); err != nil {
		return nil, err
	}
	if q.Name == "relay" {
		return nil, errRelayedTwice
	}
	if !slices.ContainsFunc(r.log.Group(0).Members(), func(m replog.Replica) bool { return m.Member == q.To }) {
		return nil, fmt.Errorf("relay: %w: %s", peer.ErrUnknownMember, q.To)
	}
	return c.cfg.Port.Call(ctx, q.To, q.Name, q.Body)
}
