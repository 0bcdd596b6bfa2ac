package shard

import (
	"fmt"
	"maps"
	"testing"

	"github.com/assent-tx/assent/internal/core/lock"
	"github.com/assent-tx/assent/internal/core/txn"
	"github.com/assent-tx/assent/internal/protocol/txnid"
)

func (d *steady) allSaid() (n int) {
	for _, of := range d.said {
		n += of
	}
	return n
}

// hear delivers a message from shard 1.
func (d *steady) hear(m Message) {
	d.t.Helper()
	m.From = 1
	d.step(&m)
}

// One of two shards is down for two minutes while 200 transactions a second request a key
// there. The message rate stays bounded, and the shard catches up quickly when it returns.
func TestMessagesToUnreachableShardAreBounded(t *testing.T) {
	d := newSteady(t, 2)
	n, early := 0, 0
	for second := 1; second <= 120; second++ {
		clear(d.said)
		for range 200 {
			n++
			d.submit(d.id(n, 0, 2), exclusiveAt(1, "s/k"), "s")
			d.nowUs += 5_000
		}
		d.step(&Tick{})
		if second == 5 {
			early = d.allSaid()
		}
	}
	if late := d.allSaid(); late > 2*early || late > 100 {
		t.Errorf("%d messages in the fifth second, %d in the last", early, late)
	}
	if owed := len(d.s.foreign.releases); owed > maxPendingReleases {
		t.Errorf("%d releases are remembered", owed)
	}
	// The shard returns, with a latency of 20 ms.
	id := d.id(1<<30, 0, 2)
	d.submit(id, exclusiveAt(1, "s/k"), "s")
	d.keep, d.messages = true, nil
	asked := 0
	for ms := 0; len(d.s.foreign.releases) > 0; ms += 20 {
		if ms > 3_000 {
			t.Fatalf("%d releases are pending 3 s after the shard returned", len(d.s.foreign.releases))
		}
		d.pass(20)
		messages := d.messages
		d.messages = nil
		if len(messages) > 4*backlogBatch {
			t.Fatalf("%d messages in 20 ms", len(messages))
		}
		for i := range messages {
			switch m := &messages[i]; m.Kind {
			case MessageRelease:
				d.hear(Message{Kind: MessageReleased, ID: m.ID, Service: m.Service, Waiting: m.Waiting})
			case MessageLockRequest:
				if m.ID == id && asked == 0 {
					asked = ms
					d.hear(Message{Kind: MessageGranted, ID: id, Request: m.Request, Token: 1})
				}
			}
		}
	}
	if got := d.s.State().Get(id); asked == 0 || got.Status == txn.Active {
		t.Errorf("the transaction that waited for the shard is %s", got.Status)
	}
}

// ask delivers a lock request from a transaction of shard 1.
func (d *steady) ask(id txnid.ID, key string) {
	d.t.Helper()
	d.hear(Message{Kind: MessageLockRequest, ID: id, Request: 1, AgeMs: epochMs + uint64(d.nowUs/1000), Whole: true, Needs: lock.Normalize([]lock.Need{{Key: key, Mode: lock.X}})})
}

// others simulates background load. Every second, it replaces the locks of `live` transactions of shard 1 with those of
// new transactions. It returns the elapsed seconds once happened returns true, or -1 if the time runs out.
func (d *steady) others(live, seconds int, happened func() bool) int {
	d.t.Helper()
	var before []txnid.ID
	for second := range seconds {
		now := make([]txnid.ID, live)
		for i := range now {
			now[i] = d.id(i, 1, 2)
			d.ask(now[i], "other/"+now[i].String())
		}
		for _, id := range before {
			d.hear(Message{Kind: MessageRelease, ID: id})
		}
		before = now
		d.nowUs += 1_000_000
		d.step(&Tick{})
		if happened() {
			return second + 1
		}
	}
	return -1
}

func (d *steady) handleInquiry(id txnid.ID) (n int) {
	for i := range d.messages {
		if m := &d.messages[i]; m.Kind == MessageInquire && m.ID == id {
			n++
		}
	}
	return n
}

// A release lost in a crash is detected within seconds, however many other locks are held, so
// that it does not block the removal of its service.
func TestLostReleaseIsFound(t *testing.T) {
	for _, live := range []int{20, 100, 500} {
		t.Run(fmt.Sprint(live), func(t *testing.T) {
			d := newSteady(t, 2)
			d.token++
			d.step(&PutService{Token: d.token, Service: &txn.Service{Name: "s"}})
			generation := d.s.State().Service("s").Generation
			never := func() bool { return false }
			d.others(live, 10, never)
			lost := d.id(1<<30, 1, 2)
			d.ask(lost, "s/k")
			d.others(live, 10, never)
			d.token++
			d.step(&DeleteService{Token: d.token, Name: "s"})
			d.hear(Message{Kind: MessageDrained, Service: "s", Generation: generation})
			d.keep = true
			after := d.others(live, 20, func() bool {
				if d.handleInquiry(lost) > 0 {
					d.hear(Message{Kind: MessageRelease, ID: lost}) // the home shard's response
				}
				d.messages = nil
				return d.s.State().Service("s") == nil
			})
			if after < 0 || after > 6 {
				t.Errorf("the service was removed after %d s, want 0 to 6", after)
			}
			if n, claims := len(d.s.foreign.watches), len(d.s.State().ForeignClaims()); n != claims {
				t.Errorf("%d claims are watched, of %d", n, claims)
			}
		})
	}
}

// inquiries lets the given time pass, and counts the inquiries about each transaction.
func (d *steady) inquiries(ms int) map[txnid.ID]int {
	d.t.Helper()
	d.keep, d.messages = true, nil
	d.pass(ms)
	counts := map[txnid.ID]int{}
	for i := range d.messages {
		if m := &d.messages[i]; m.Kind == MessageInquire {
			counts[m.ID]++
		}
	}
	return counts
}

// withClaims returns a leader at which the given number of another shard's transactions hold locks.
func withClaims(t *testing.T, claims int) *steady {
	t.Helper()
	d := newSteady(t, 2)
	for n := range claims {
		d.ask(d.id(n, 1, 2), fmt.Sprint("s/", n))
	}
	return d
}

// The wait for an inquiry does not depend on the age of the claim. With many claims, such as those of an unresponsive
// participant, the inquiries keep to a low rate.
func TestInquiriesGoRoundAllClaims(t *testing.T) {
	for _, c := range []struct{ claims, roundSeconds int }{{1, 20}, {80, 20}, {200, 50}, {6_000, 640}} {
		d := withClaims(t, c.claims)
		for range 3_600 {
			d.nowUs += 1_000_000
			d.step(&Tick{})
		}
		clear(d.said)
		if n := len(d.inquiries(1000 * (c.roundSeconds + 1))); n != c.claims {
			t.Errorf("the leader has asked about %d of %d claims in %d s", n, c.claims, c.roundSeconds)
		}
		if n := d.said[MessageInquire]; n > 2*c.claims {
			t.Errorf("%d inquiries about %d claims in one round", n, c.claims)
		}
	}
}

// Neither a change of leader nor a long round postpones the first inquiry about a claim.
func TestFirstInquiryDoesNotWaitForARound(t *testing.T) {
	const claims, perSecond = 2_000, 400
	d := withClaims(t, claims)
	d.nowUs += 3_600_000_000
	for range 3 {
		d.lead()
		asked := map[txnid.ID]int{}
		for range 5 + claims/perSecond + 1 {
			counts := d.inquiries(1_000)
			if len(counts) > perSecond {
				t.Fatalf("a new leader sent %d inquiries in a second", len(counts))
			}
			maps.Copy(asked, counts)
		}
		if len(asked) != claims {
			t.Errorf("a new leader has asked about %d of %d claims", len(asked), claims)
		}
	}
	d.pass(20_000)
	recent := d.id(claims, 1, 2)
	d.ask(recent, "s/recent")
	if n := d.inquiries(6_000)[recent]; n != 1 {
		t.Errorf("%d inquiries about a new claim after 6 s, want 1", n)
	}
}

// All waiters for one holder share a single, prompt inquiry.
func TestManyWaitersInquireOnce(t *testing.T) {
	for _, waiters := range []int{1, 10, 1000} {
		d := newSteady(t, 2)
		holder := d.id(0, 1, 2)
		d.ask(holder, "s/k")
		for n := range waiters {
			d.ask(d.id(n+1, 1, 2), "s/k")
		}
		d.keep = true
		d.pass(1_000)
		if n := d.handleInquiry(holder); n < 4 || n > 5 {
			t.Errorf("%d waiters: %d inquiries about the holder in a second, want 4 or 5", waiters, n)
		}
		if n := d.said[MessageInquire]; n > 5*(maxBehind+1) {
			t.Errorf("%d waiters: %d inquiries in a second", waiters, n)
		}
	}
}

// Repeated short outages of a shard do not increase the rate of yield requests sent to it.
func TestShortOutagesDoNotMultiplyYieldRequests(t *testing.T) {
	d := newSteady(t, 2)
	claim := func(n int, ageMs uint64) {
		d.hear(Message{Kind: MessageLockRequest, ID: d.id(n, 1, 2), Request: 1, AgeMs: ageMs, Needs: lock.Normalize([]lock.Need{{Key: "s/k", Mode: lock.X}})})
	}
	claim(1, epochMs+1)
	claim(2, epochMs)
	for range 10 {
		d.submit(d.id(1<<20+int(d.nowUs), 0, 2), exclusiveAt(1, "s/k"), "s")
		for !d.s.foreign.links[1].unreachable {
			d.pass(20)
		}
		d.hear(Message{Kind: MessageReleased})
	}
	clear(d.said)
	d.pass(900)
	if n := d.said[MessageYieldRequest]; n < 4 || n > 5 {
		t.Errorf("%d yield requests in 900 ms, want 4 or 5", n)
	}
}
