package cluster

import (
	"fmt"
	"math/rand/v2"
	"reflect"
	"testing"
	"time"

	"github.com/assent-tx/assent/internal/node/replog"
	"github.com/assent-tx/assent/internal/test/support/testkit"
	"github.com/assent-tx/assent/internal/test/support/wiretest"
)

func received(t *testing.T, body []byte) *statusMessage {
	t.Helper()
	m := &statusMessage{}
	testkit.NoError(t, decode(body, m))
	return m
}

func TestBriefMessageRebuildsTheFullStatus(t *testing.T) {
	before, now := wiretest.Fill[status](), wiretest.Fill[status]()
	before.Shards[0].progress = progress{Applied: 1}
	old, own := withDigest(before), withDigest(now)
	held := received(t, old.encodeFor(0, 0))

	m := received(t, own.encodeFor(old.digest, 0))
	if m.Member != "" {
		t.Fatal("version 0.16.0 would take the message for a full status")
	}
	if got, ok := m.expand(&held.status, held.Digest); !ok || !reflect.DeepEqual(got, now) {
		t.Errorf("got %+v, %v; want %+v", got, ok, now)
	}
	if !reflect.DeepEqual(held.status, before) {
		t.Error("the previous status was modified")
	}
	for name, digest := range map[string]uint64{"no status": 0, "another status": held.Digest + 1} {
		if _, ok := m.expand(&held.status, digest); ok {
			t.Errorf("a receiver with %s accepts the message", name)
		}
	}
	m.Progress = nil
	if _, ok := m.expand(&held.status, held.Digest); ok {
		t.Error("a message without the progress of a replica is accepted")
	}
}

func TestAnyChangeButProgressIsSentInFull(t *testing.T) {
	digest := withDigest(wiretest.Fill[status]()).digest
	for name, within := range map[string]func(*status) any{
		"status": func(s *status) any { return s }, "shardStatus": func(s *status) any { return &s.Shards[0] },
	} {
		for field := range reflect.TypeOf(within(new(wiretest.Fill[status]()))).Elem().Fields() {
			if field.Type == reflect.TypeFor[progress]() {
				continue
			}
			s := wiretest.Fill[status]()
			reflect.ValueOf(within(&s)).Elem().FieldByIndex(field.Index).SetZero()
			if m := received(t, withDigest(s).encodeFor(digest, 0)); !reflect.DeepEqual(m.status, s) {
				t.Errorf("a change of %s.%s is not sent", name, field.Name)
			}
		}
	}
}

// leaderStatus returns the status of a member that leads one shard.
func leaderStatus(member string, shard uint32, term uint64) status {
	return status{Member: member, Shards: []shardStatus{{Shard: shard, Leading: true, Term: term}}}
}

func TestBriefMessageDoesNotGrowWithTheCluster(t *testing.T) {
	size := func(members uint32) int {
		c := New(Config{DownAfter: time.Hour})
		defer c.Close()
		s := leaderStatus("self", 0, 1)
		for i := range members {
			member := fmt.Sprint("n", i)
			c.peers[member] = &peerState{status: leaderStatus(member, i+1, 1), at: time.Now(), reached: time.Now()}
			s.Shards[0].Members = append(s.Shards[0].Members, replog.Replica{Member: member})
			s.Addresses = append(s.Addresses, memberAddresses{Member: member})
		}
		s.Reaches, s.Leaders = c.relayInfo()
		first := withDigest(s)
		s.Reaches, s.Leaders = c.relayInfo()
		return len(withDigest(s).encodeFor(first.digest, 0)) - len(fmt.Sprint(first.digest))
	}
	if small, large := size(2), size(100); large != small {
		t.Errorf("the second message has %d bytes with 2 members, and %d with 100", small, large)
	}
}

func TestKnownLeadersAgreeWithAScan(t *testing.T) {
	const members, shards = 4, 3
	seed := rand.Uint64()
	dice := rand.New(rand.NewPCG(seed, 0))
	c := New(Config{DownAfter: time.Hour})
	defer c.Close()
	name := func(i uint64) string { return fmt.Sprint("n", i%members) } // also the only leader of term i
	for step := range 5000 {
		term := 1 + dice.Uint64N(12)
		h := c.peerLocked(name(term))
		switch dice.IntN(3) {
		case 0:
			s, other := leaderStatus(name(term), dice.Uint32N(shards), term), 1+dice.Uint64N(12)
			s.Leaders = []leaderReport{{dice.Uint32N(shards), name(other), other}}
			c.recordStatusLocked(h, received(t, withDigest(s).encodeFor(0, 0)))
		case 1:
			c.recordStatusLocked(h, received(t, withDigest(h.status).encodeFor(h.digest, 0)))
		default:
			h.at = time.Now().Add(-time.Hour)
		}
		shard := dice.Uint32N(shards)
		want := c.scanLeaderLocked(shard)
		if leader, term := c.reportedLeaderAndTerm(shard); leader != want.leader || term != want.term {
			t.Fatalf("seed %d, step %d: %q leads in term %d, want %q in term %d", seed, step, leader, term, want.leader, want.term)
		}
	}
}

func TestKnownLeaderNeedsNoScan(t *testing.T) {
	c := New(Config{DownAfter: time.Hour})
	defer c.Close()
	h, own := c.peerLocked("n1"), withDigest(leaderStatus("n1", 1, 2))
	c.recordStatusLocked(h, received(t, own.encodeFor(0, 0)))
	c.reportedLeader(1)
	c.recordStatusLocked(h, received(t, own.encodeFor(own.digest, 0)))
	clear(c.peers) // a scan would now find no leader
	if leader := c.reportedLeader(1); leader != "n1" {
		t.Errorf("the leader is %q", leader)
	}
}
