package shard

import (
	"testing"

	"github.com/assent-tx/assent/internal/core/lock"
	"github.com/assent-tx/assent/internal/core/txn"
	"github.com/assent-tx/assent/internal/protocol/txnid"
)

// steady is a leader under load for minutes of virtual time. Its log commits immediately, and
// the test scripts its participants and the other shards.
type steady struct {
	t       *testing.T
	s       *Shard
	nowUs   int64
	index   uint64
	term    uint64
	token   Token
	entries [][]byte
	calls   []Call
	hung    []Call // calls to the unresponsive participant
	replies map[Token]Reply
	logged  int // bytes of the applied entries

	said     map[MessageKind]int // counts the messages sent to other shards
	messages []Message           // kept if keep is set
	keep     bool
}

func newSteady(t *testing.T, shards uint32) *steady {
	t.Helper()
	cfg := DefaultConfig()
	cfg.Shards, cfg.HashCheckIntervalUs = shards, 0
	d := &steady{t: t, s: New(cfg), replies: map[Token]Reply{}, said: map[MessageKind]int{}}
	d.lead()
	return d
}

func (d *steady) lead() {
	d.t.Helper()
	d.term++
	d.step(&Lead{Term: d.term})
	if !d.s.Leading() {
		d.t.Fatal("does not lead")
	}
}

func (d *steady) time() Time {
	d.nowUs++
	return Time{MonoUs: d.nowUs, WallMs: epochMs + uint64(d.nowUs/1000)}
}

func (d *steady) act() {
	rd := d.s.Ready()
	d.entries = append(d.entries, rd.Entries...)
	d.calls = append(d.calls, rd.Calls...)
	for _, r := range rd.Replies {
		d.replies[r.Token] = r
	}
	for _, m := range rd.Messages {
		d.said[m.Kind]++
		if d.keep {
			d.messages = append(d.messages, m)
		}
	}
	d.s.Advance()
}

func (d *steady) step(ev Event) {
	d.t.Helper()
	d.s.Step(d.time(), ev)
	d.act()
	for len(d.entries) > 0 {
		e := d.entries[0]
		d.entries = d.entries[1:]
		d.index++
		d.logged += len(e)
		if err := d.s.Apply(d.time(), d.index, d.term, e); err != nil {
			d.t.Fatal(err)
		}
		d.act()
	}
}

// pass lets time pass in steps of 10 ms.
func (d *steady) pass(ms int) {
	d.t.Helper()
	for ; ms > 0; ms -= 10 {
		d.nowUs += 10_000
		d.step(&Tick{})
	}
}

// id returns the nth id of the current time with the given home shard.
func (d *steady) id(n int, home, shards uint32) txnid.ID {
	return txnid.New(epochMs+uint64(d.nowUs/1000), [10]byte{6: byte(n >> 24), 7: byte(n >> 16), 8: byte(n >> 8), 9: byte(n)}).WithHome(home, shards)
}

// submit submits a transaction with a branch at each service and returns the reply.
func (d *steady) submit(id txnid.ID, foreign []txn.LockPart, services ...string) *Reply {
	d.t.Helper()
	b := txn.Begin{ID: id, TimeoutMs: 1000, Foreign: foreign}
	for _, service := range services {
		b.Branches = append(b.Branches, txn.BeginBranch{Service: service, Generation: 1, Ops: [][]byte{[]byte(`1`)}})
	}
	d.token++
	d.step(&Submit{Token: d.token, ID: id, Begin: txn.AppendBegin(nil, &b), Wait: WaitNone})
	r, answered := d.replies[d.token]
	if !answered {
		d.t.Fatalf("no reply for %s", id)
	}
	delete(d.replies, d.token)
	return &r
}

// answer responds to every call, except those to the service silent, until no calls remain.
func (d *steady) answer(silent string) {
	d.t.Helper()
	for len(d.calls) > 0 {
		calls := d.calls
		d.calls = nil
		for i := range calls {
			if c := &calls[i]; c.Service == silent {
				d.hung = append(d.hung, *c)
			} else {
				d.answerCall(c)
			}
		}
	}
}

func (d *steady) answerCall(c *Call) {
	d.t.Helper()
	kind := Acknowledged
	if c.Phase == PhasePrepare {
		kind = VoteYes
	}
	d.step(&CallDone{ID: c.ID, Branch: c.Branch, Phase: c.Phase, Attempt: c.Attempt, Term: c.Term, Response: kind})
}

// fail fails the hanging calls.
func (d *steady) fail() {
	d.t.Helper()
	calls := d.hung
	d.hung = nil
	for i := range calls {
		c := &calls[i]
		d.step(&CallDone{ID: c.ID, Branch: c.Branch, Phase: c.Phase, Attempt: c.Attempt, Term: c.Term, Reason: "connection refused"})
	}
}

func exclusiveAt(shard uint32, key string) []txn.LockPart {
	return []txn.LockPart{{Shard: shard, Needs: lock.Normalize([]lock.Need{{Key: key, Mode: lock.X}})}}
}
