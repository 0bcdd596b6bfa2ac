package actions

import (
	"encoding/binary"
	"fmt"
	"slices"

	"github.com/assent-tx/assent/internal/core/lock"
	"github.com/assent-tx/assent/internal/core/shard"
	"github.com/assent-tx/assent/internal/core/txn"
	"github.com/assent-tx/assent/internal/protocol/reason"
	"github.com/assent-tx/assent/internal/protocol/txnid"
	"github.com/assent-tx/assent/internal/test/sim"
)

// job is a transaction that a client wants to run.
type job struct {
	w     *world
	id    txnid.ID
	parts []part // its branches
	gone  bool   // its client has stopped sending requests
	local sim.Outcome
	book

	// forked is set if the cluster was restored from a backup that lacked the transaction's decision.
	// listed is set once the transaction has been listed among the hazards; a restore that forks it clears the flag.
	forked, listed bool
	// inBackup describes a forked transaction as that backup has it. It is nil if the backup lacks it.
	inBackup *backedUp
}

// part is one branch of a job.
type part struct {
	service  *service
	kind     txn.ActionKind // 0 for a two-phase (prepared) branch
	after    []uint32
	inOrder  bool
	now      bool
	delayMs  uint64
	key      string // empty if the branch needs no lock
	refuses  bool
	unusable bool // the action's result cannot be stored
	poison   bool // a message that cannot be delivered until the world heals
	sent     bool // a node has sent at least one attempt of do
	votedYes bool // the branch has been prepared or read-only at some point
	byHand   bool // it was, or may have been, ended outside the protocol, such as by an operator
}

// begin generates a random transaction and starts its client.
func (w *world) begin() {
	j := &job{w: w}
	var random [10]byte
	binary.BigEndian.PutUint64(random[2:], uint64(len(w.jobs)+1))
	j.id = txnid.New(w.time().WallMs, random)
	w.jobs = append(w.jobs, j)
	w.byID[j.id] = j
	steps := w.Chance(w.opt.StepsPct)
	if checked := w.Chance(20); checked {
		j.parts = append(j.parts, part{service: sim.Pick(w.Dice, w.services...), kind: txn.Check})
		steps = true
	}
	prepared := w.Chance(w.opt.PreparedPct)
	for n := 1 + w.IntN(w.opt.MaxParts); n > 0; n-- {
		j.add(steps, prepared)
	}
	j.book = newBook(len(j.parts))
	if steps {
		j.open()
	} else {
		j.submit()
	}
}

func (j *job) add(steps, prepared bool) {
	w := j.w
	p := part{
		service: sim.Pick(w.Dice, w.services...),
		kind:    sim.Pick(w.Dice, 0, txn.Undoable, txn.Undoable, txn.Retriable),
		refuses: w.Chance(w.opt.RefusePct),
	}
	if prepared && p.kind == txn.Undoable {
		p.kind = 0
	}
	if len(j.parts) > 0 && j.parts[0].kind == txn.Check {
		p.kind = txn.Retriable
	}
	if p.kind == 0 && slices.ContainsFunc(j.parts, func(o part) bool { return o.kind == 0 && o.service == p.service }) {
		p.kind = txn.Undoable // a transaction has at most one prepared branch per service
		if prepared {
			return
		}
	}
	if p.kind != txn.Retriable && w.Chance(60) {
		p.key = fmt.Sprintf("k%d", w.IntN(w.opt.Keys))
	}
	if p.kind == txn.Retriable && w.Chance(20) {
		p.delayMs = uint64(w.UpTo(30_000))
	}
	p.inOrder, p.unusable, p.poison = p.kind == txn.Undoable, w.Chance(w.opt.UnusablePct), p.kind == txn.Retriable && w.Chance(w.opt.PoisonPct)
	switch {
	case steps:
		p.now = p.kind == txn.Undoable && w.Chance(50)
	case w.Chance(30):
		p.inOrder = false
		for i := range j.parts {
			if (j.parts[i].kind != txn.Retriable || p.kind == txn.Retriable) && w.Chance(30) {
				p.after = append(p.after, uint32(i))
			}
		}
	}
	j.parts = append(j.parts, p)
}

func (p *part) action() *txn.Action {
	if p.kind == 0 {
		return nil
	}
	return &txn.Action{
		Name:      "act",
		Kind:      p.kind,
		InOrder:   p.inOrder,
		Now:       p.now,
		Tombstone: p.service.sdk && p.kind == txn.Undoable,
		DelayMs:   p.delayMs,
	}
}

func (p *part) needs() []lock.Need {
	if p.key == "" {
		return nil
	}
	return []lock.Need{{Key: p.service.name + "/" + p.key, Mode: lock.X}}
}

var payload = []byte(`{"a":1}`)

// submit submits the job as a one-shot transaction.
func (j *job) submit() {
	b := txn.Begin{ID: j.id, TimeoutMs: sim.Pick[uint32](j.w.Dice, 500, 3_000, 20_000)}
	var needs []lock.Need
	for i := range j.parts {
		p := &j.parts[i]
		b.Branches = append(b.Branches,
			txn.BeginBranch{Service: p.service.name, Generation: 1, Ops: [][]byte{payload}, Action: p.action(), After: p.after})
		needs = append(needs, p.needs()...)
	}
	b.Locks = lock.Normalize(needs)
	command := txn.AppendBegin(nil, &b)
	if j.w.Chance(10) {
		j.w.At(j.w.Around(second), j.rollBack)
	}
	j.insist(func(t shard.Token) shard.Event {
		return &shard.Submit{Token: t, ID: j.id, Begin: command, Locks: b.Locks, Wait: shard.WaitDecided}
	}, j.told)
}

func (j *job) rollBack() {
	j.insist(func(t shard.Token) shard.Event { return &shard.Rollback{Token: t, ID: j.id} }, j.told)
}

// told checks that a response to the client agrees with the log.
func (j *job) told(r *shard.Reply) {
	if r.View == nil {
		return
	}
	t := &r.View.Txn
	if d := decisionOf(t); d != sim.Undecided && d != j.decision {
		j.w.Fail("client received decision %s for %s, but the log has %s", d, j.w.short(j.id.String()), j.decision)
	}
	for i, shown := range r.View.Branches {
		if t.PromisesResults() && j.parts[i].kind == txn.Undoable && len(shown.Results) != 1 && !(shown.LacksResults && j.forked) {
			j.w.Fail("the commit of %s lacks the result of action %d", j.w.short(j.id.String()), i+1)
		}
	}
}

// open runs the job as an interactive transaction. Some clients disappear before they finish.
func (j *job) open() {
	o := txn.Open{ID: j.id, TimeoutMs: sim.Pick[uint32](j.w.Dice, 3_000, 20_000), IdleMs: sim.Pick[uint32](j.w.Dice, 500, 5_000)}
	first := 0
	if p := &j.parts[0]; p.kind == txn.Check {
		o.Check = &txn.CheckAction{Service: p.service.name, Generation: 1, Action: "act", Payload: payload}
		first = 1
	}
	command := txn.AppendOpen(nil, &o)
	j.insist(func(t shard.Token) shard.Event {
		return &shard.Submit{Token: t, ID: j.id, Begin: command, Wait: shard.WaitNone}
	}, func(r *shard.Reply) {
		if r.Err == nil {
			j.enlist(first)
		}
	})
}

func (j *job) enlist(i int) {
	switch {
	case i < len(j.parts):
	case j.parts[0].kind == txn.Check:
		j.commitLocally()
		return
	default:
		j.seal()
		return
	}
	p := &j.parts[i]
	c := txn.Enlist{
		ID: j.id, Step: uint32(i), Branches: []txn.EnlistBranch{{Service: p.service.name, Generation: 1}},
		Ops: []txn.EnlistOp{{Payload: payload, Action: p.action()}}, Locks: lock.Normalize(p.needs()),
	}
	command := txn.AppendEnlist(nil, &c)
	j.insist(func(t shard.Token) shard.Event {
		return &shard.Enlist{Token: t, ID: j.id, Step: c.Step, Enlist: command, Locks: c.Locks}
	}, func(r *shard.Reply) {
		j.told(r)
		if r.Err == nil && !r.View.Txn.Status.Decided() {
			j.w.At(j.w.Around(j.w.opt.ThinkUs), func() { j.enlist(i + 1) })
		}
	})
}

func (j *job) seal() {
	j.insist(func(t shard.Token) shard.Event { return &shard.Seal{Token: t, ID: j.id, Wait: shard.WaitDecided} }, j.told)
}

// commitLocally ends the client's local transaction, whose outcome decides this one.
func (j *job) commitLocally() {
	j.w.At(j.w.Around(2*second), func() {
		if j.local == sim.Nothing && j.w.Chance(70) {
			j.local = sim.Committed
		}
		switch {
		case j.gone || j.w.Chance(50): // the client disappears
		case j.local == sim.Committed:
			j.seal()
		default:
			j.local = sim.RolledBack
			j.rollBack()
		}
	})
}

// checked responds to the check of whether the client's local transaction has committed. A negative
// response is final: the local transaction can no longer commit.
func (j *job) checked() (shard.ResponseKind, sim.Outcome) {
	if j.local == sim.Committed {
		j.w.Hit(CheckCommits)
		return shard.Executed, sim.Done
	}
	j.w.Hit(CheckAborts)
	j.local = sim.RolledBack
	return shard.Refused, sim.Refused
}

// insist retries a request until it gets a definite response or the client disappears.
func (j *job) insist(ev func(shard.Token) shard.Event, then func(*shard.Reply)) {
	w := j.w
	j.gone = j.gone || !w.healed && w.Chance(w.opt.GoPct) && w.Chance(30)
	if j.gone {
		return
	}
	w.lastToken++
	token := w.lastToken
	again := func() { w.At(w.Around(200*ms), func() { j.insist(ev, then) }) }
	w.waiting[token] = func(r *shard.Reply) {
		switch {
		case r.Err != nil && slices.Contains([]reason.Code{
			reason.NotLeader, reason.OutcomeUnknown, reason.NotReady, reason.Overloaded, reason.StepPending, reason.ClusterHeld,
		}, r.Err.Code):
			again()
		default:
			w.Line("client of %s: %v", w.short(j.id.String()), r.Err)
			then(r)
		}
	}
	n := w.nodes[w.log.leader]
	w.At(w.Around(ms), func() {
		if n.Shard != nil {
			n.Step(ev(token))
		}
	})
	w.At(3*second, func() {
		if w.waiting[token] != nil {
			delete(w.waiting, token)
			again()
		}
	})
}
