package replog

import (
	"io"
	"net"
	"testing"
	"time"

	"github.com/assent-tx/assent/internal/test/support/testkit"
)

func TestRoundTripIsThatOfTheNearestQuorum(t *testing.T) {
	const ms = time.Millisecond
	leader := &transport{self: "a"}
	expect := func(what string, want time.Duration, voters ...string) {
		t.Helper()
		if got := leader.quorumRoundTrip(voters); got != want {
			t.Errorf("%s: %v, want %v", what, got, want)
		}
	}
	expect("a sole voter", 0, "a")
	expect("before any heartbeat", 0, "a", "b", "c")
	leader.rtt("b").record(ms, nil)
	leader.rtt("c").record(70*ms, nil)
	expect("a near and a far voter", ms, "a", "b", "c")
	expect("the near one does not vote", 70*ms, "a", "c", "d")
	for range rttSamples - 1 {
		leader.rtt("b").record(20*ms, nil)
	}
	expect("heartbeats are delayed", ms, "a", "b", "c")
	leader.rtt("b").record(20*ms, nil)
	expect("the route has changed", 20*ms, "a", "b", "c")
	leader.rtt("b").record(ms, io.EOF)
	expect("the near voter is down", 70*ms, "a", "b", "c")
}

const farDelay = 5 * time.Millisecond

// farNode delays everything that a node sends on the connections that it dials.
type farNode struct{ wiredNode }

type farConn struct{ net.Conn }

func (n farNode) Dial(member string, shard uint32, timeout time.Duration) (net.Conn, error) {
	c, err := n.wiredNode.Dial(member, shard, timeout)
	return farConn{c}, err
}

func (c farConn) Write(p []byte) (int, error) {
	time.Sleep(farDelay)
	return c.Conn.Write(p)
}

func TestLeaderMeasuresItsRoundTrip(t *testing.T) {
	c := newTestCluster(t, 3, func(cfg *Config) { cfg.Peers = farNode{cfg.Peers.(wiredNode)} })
	testkit.Await(c.t, "the round trip includes the delay", func() bool { return c.leader().group().RoundTrip() >= farDelay })
}
