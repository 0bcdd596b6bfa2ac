package shard

import (
	"fmt"
	"testing"

	"github.com/assent-tx/assent/internal/lock"
	"github.com/assent-tx/assent/internal/txn"
	"github.com/assent-tx/assent/internal/txnid"
)

func (d *steady) allSaid() (n int) {
	for _, of := range d.said {
		n += of
	}
	return n
}

// hear takes a message of shard 1.
func (d *steady) hear(m Message) {
	d.t.Helper()
	m.From = 1
	d.step(&m)
}

// One of two shards is away for two minutes, while 200 transactions a second ask for a key
// there. It is not asked more and more, and once it is back it has all that it needs soon.
func TestShardAway(t *testing.T) {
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
	// It is back, and takes 20 ms to answer.
	id := d.id(1<<30, 0, 2)
	d.submit(id, exclusiveAt(1, "s/k"), "s")
	d.keep, d.messages = true, nil
	asked := 0
	for ms := 0; len(d.s.foreign.releases) > 0; ms += 20 {
		if ms > 3_000 {
			t.Fatalf("%d releases are owed 3 s after it is back", len(d.s.foreign.releases))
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
			case MessageAsk:
				if m.ID == id && asked == 0 {
					asked = ms
					d.hear(Message{Kind: MessageGranted, ID: id, Request: m.Request, Token: 1})
				}
			}
		}
	}
	if got := d.s.State().Get(id); asked == 0 || got.Status == txn.Active {
		t.Errorf("who waited for it is %s", got.Status)
	}
}

// ask takes a claim of a transaction of shard 1.
func (d *steady) ask(id txnid.ID, key string) {
	d.t.Helper()
	d.hear(Message{Kind: MessageAsk, ID: id, Request: 1, AgeMs: epochMs + uint64(d.nowUs/1000), Whole: true, Needs: lock.Fold([]lock.Need{{Key: key, Mode: lock.X}})})
}

// others are so many transactions of shard 1 at any time that have a lock here for a second,
// until something has happened. It returns after how many seconds.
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

// A release that is lost with its sender is found within seconds, however many others have
// locks here, and a service whose last lock that was can be removed.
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
					d.hear(Message{Kind: MessageRelease, ID: lost}) // so its home answers
				}
				d.messages = nil
				return d.s.State().Service("s") == nil
			})
			if after < 0 || after > 6 {
				t.Errorf("it is removed after %d s", after)
			}
			if n, claims := len(d.s.foreign.watches), len(d.s.State().ForeignClaims()); n != claims {
				t.Errorf("%d claims are watched, of %d", n, claims)
			}
		})
	}
}

// Claims that last, those of a silent participant, are asked about less and less. A new leader
// goes on with that.
func TestNewLeaderInquiresAsSeldom(t *testing.T) {
	const claims = 200
	d := newSteady(t, 2)
	for n := range claims {
		d.ask(d.id(n, 1, 2), fmt.Sprint("s/", n))
	}
	minute := func() int {
		clear(d.said)
		for range 60 {
			d.nowUs += 1_000_000
			d.hear(Message{Kind: MessageRelease, ID: d.id(1<<30, 1, 2)}) // their home is there
		}
		return d.said[MessageInquire]
	}
	if first := minute(); first < 2*claims {
		t.Errorf("%d inquiries about %d new claims", first, claims)
	}
	for range 20 {
		minute()
	}
	for range 3 {
		d.lead()
		if n := minute(); n > claims/2 {
			t.Errorf("%d inquiries of a new leader about %d old claims", n, claims)
		}
	}
}

// Whoever waits asks about the same holder: one question is enough, and it is asked soon.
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
			t.Errorf("%d wait: their holder is asked about %d times in a second", waiters, n)
		}
		if n := d.said[MessageInquire]; n > 5*(maxBehind+1) {
			t.Errorf("%d wait: %d inquiries in a second", waiters, n)
		}
	}
}

// A shard that is silent for a moment now and then is asked no more often than before for what
// an elder waits for.
func TestGiveWayAfterShortSilences(t *testing.T) {
	d := newSteady(t, 2)
	claim := func(n int, ageMs uint64) {
		d.hear(Message{Kind: MessageAsk, ID: d.id(n, 1, 2), Request: 1, AgeMs: ageMs, Needs: lock.Fold([]lock.Need{{Key: "s/k", Mode: lock.X}})})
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
	if n := d.said[MessageGiveWay]; n < 4 || n > 5 {
		t.Errorf("it is asked %d times in 900 ms", n)
	}
}
