package sessions

import (
	"fmt"
	"slices"

	"github.com/assent-tx/assent/internal/core/lock"
	"github.com/assent-tx/assent/internal/core/shard"
	"github.com/assent-tx/assent/internal/core/txn"
	"github.com/assent-tx/assent/internal/protocol/reason"
	"github.com/assent-tx/assent/internal/protocol/txnid"
	"github.com/assent-tx/assent/internal/test/sim"
	"github.com/assent-tx/assent/internal/test/support/check/linear"
)

// subject is a transaction that several clients operate on concurrently.
type subject struct {
	id     txnid.ID
	whole  bool // one-shot; otherwise interactive
	submit []byte
	locks  []lock.Need
	step   []byte
	left   int // number of requests still to be sent
	last   linear.Outcome
}

// questions is the number of requests sent about each transaction.
const questions = 14

// RunStatus runs one seed in which independent clients begin, query, roll back and commit the same
// transactions, and checks that the responses are linearizable. It takes the same options as Run.
func RunStatus(seed uint64, opt Options, lines *sim.Lines) sim.Result {
	return RunStatusOn(seed, opt, lines, alone)
}

// RunStatusOn is like RunStatus but uses the Cluster that build returns.
func RunStatusOn(seed uint64, opt Options, lines *sim.Lines, build func(*World) Cluster) sim.Result {
	w := newWorld(seed, opt, lines)
	var status linear.Status
	res := w.Run(func() { w.ask(&status, build) })
	var wrong []string
	for _, p := range status.Check() {
		wrong = append(wrong, p.Object+": "+p.Text)
	}
	return judged(res, wrong)
}

// ask drives the whole run for RunStatusOn.
func (w *World) ask(status *linear.Status, build func(*World) Cluster) {
	w.cluster = build(w)
	var current, all []*subject
	open := 0 // number of requests in flight
	asker := func() {}
	asker = func() {
		if len(current) < 2 && w.budget > 0 {
			w.budget--
			s := w.newSubject()
			current, all = append(current, s), append(all, s)
		}
		if len(current) == 0 {
			return
		}
		at := w.IntN(len(current))
		s := current[at]
		s.left--
		if s.left == 0 {
			current = append(current[:at], current[at+1:]...)
		}
		open++
		w.Hit(Questioned)
		w.question(status, s, func(o linear.Outcome) {
			open--
			if o == linear.Nothing {
				w.Hit(Unanswered)
			}
			w.At(w.UpTo(8_000), asker)
		})
	}
	for range w.opt.Clients {
		w.At(w.UpTo(1000), asker)
	}
	asked := func() bool { return w.budget <= 0 && len(current) == 0 && open == 0 }
	w.until(func() bool { return asked() || w.late() }, 3_600_000_000)
	w.heal()
	w.until(func() bool { return asked() && w.cluster.Quiet() }, 3_600_000_000)
	w.requireEnded(status, all)
	w.cluster.Audit()
}

// requireEnded fails the run if a quiet cluster reports a transaction as open. A submission whose client has given up can
// still be on its way, and begin the transaction after the cluster has become quiet. So an open transaction is queried once
// more, when the cluster is quiet again. It has begun by then, and must have ended.
func (w *World) requireEnded(status *linear.Status, all []*subject) {
	w.lookAtAll(status, all)
	w.lookAtAll(status, slices.DeleteFunc(slices.Clone(all), func(s *subject) bool { return s.last != linear.Open }))
	for _, s := range all {
		switch s.last {
		case linear.Committed:
			w.Hit(Committed)
		case linear.Aborted:
			w.Hit(Aborted)
		case linear.NotFound:
			w.Hit(Absent)
		default:
			w.Fail("%s is still %s at the end of the run", s.id, s.last)
		}
	}
}

// lookAtAll queries each transaction, and returns once all have a response and the cluster is quiet.
func (w *World) lookAtAll(status *linear.Status, all []*subject) {
	for _, s := range all {
		s.last = linear.Nothing
		w.lookAgain(status, s)
	}
	unanswered := func(s *subject) bool { return s.last == linear.Nothing }
	w.until(func() bool { return !slices.ContainsFunc(all, unanswered) && w.cluster.Quiet() }, 600_000_000)
}

func (w *World) newSubject() *subject {
	s := &subject{id: w.newID(txnid.ID{}, 0), whole: w.IntN(2) == 0, left: questions}
	service := w.IntN(len(w.parts))
	key := keyOf(service, w.IntN(w.opt.Keys))
	w.values++
	op := fmt.Appendf(nil, `{"append":true,"key":%q,"value":%d}`, key, w.values)
	needs := []lock.Need{{Key: key, Mode: lock.X}}
	name := w.parts[service].name
	by := map[string]registration{name: w.registration(name)}
	if s.whole {
		b := &txn.Begin{
			ID:        s.id,
			Digest:    [32]byte{1},
			TimeoutMs: 2_000,
			Branches:  []txn.BeginBranch{{Service: name, Generation: by[name].generation, Ops: [][]byte{op}}},
		}
		b.Locks, b.Foreign = w.split(s.id, needs, by)
		s.submit, s.locks = txn.AppendBegin(nil, b), b.Locks
		return s
	}
	s.submit = txn.AppendOpen(nil, &txn.Open{ID: s.id, Digest: [32]byte{1}, TimeoutMs: 1_000, IdleMs: 500})
	e := &txn.Enlist{ID: s.id, Step: 1, Digest: [32]byte{2}, Branches: []txn.EnlistBranch{{Service: name, Generation: by[name].generation}}}
	e.Ops = []txn.EnlistOp{{Now: w.IntN(2) == 0, Payload: op}}
	e.Locks, e.Foreign = w.split(s.id, needs, by)
	s.step, s.locks = txn.AppendEnlist(nil, e), e.Locks
	return s
}

// question sends one random request about a transaction.
func (w *World) question(status *linear.Status, s *subject, answered func(linear.Outcome)) {
	begin := linear.Begin
	wait := shard.WaitNone
	if s.whole {
		begin = linear.Submit
		wait = []shard.WaitMode{shard.WaitNone, shard.WaitDecided, shard.WaitCompleted}[w.IntN(3)]
	}
	switch n := w.IntN(20); {
	case n < 5:
		w.askAbout(s.id, status.Ask(s.id.String(), begin), answered, func(t shard.Token) shard.Event {
			b := &shard.Submit{Token: t, ID: s.id, Digest: [32]byte{1}, Begin: s.submit, Wait: wait}
			if s.whole {
				b.Locks = s.locks
			}
			return b
		})
	case n < 8 && !s.whole:
		w.askAbout(s.id, status.Ask(s.id.String(), linear.Look), answered, func(t shard.Token) shard.Event {
			return &shard.Enlist{Token: t, ID: s.id, Step: 1, Digest: [32]byte{2}, Enlist: s.step, Locks: s.locks}
		})
	case n < 11 && !s.whole:
		w.askAbout(s.id, status.Ask(s.id.String(), linear.Commit), answered, func(t shard.Token) shard.Event {
			return &shard.Seal{Token: t, ID: s.id, Wait: []shard.WaitMode{shard.WaitNone, shard.WaitDecided, shard.WaitCompleted}[s.left%3]}
		})
	case n < 12:
		w.askAbout(s.id, status.Ask(s.id.String(), linear.Rollback), answered, func(t shard.Token) shard.Event {
			return &shard.Rollback{Token: t, ID: s.id}
		})
	default:
		w.look(status, s, answered)
	}
}

// lookAgain queries a transaction's status until it gets a response.
func (w *World) lookAgain(status *linear.Status, s *subject) {
	w.look(status, s, func(o linear.Outcome) {
		s.last = o
		if o == linear.Nothing {
			w.At(50_000, func() { w.lookAgain(status, s) })
		}
	})
}

func (w *World) look(status *linear.Status, s *subject, answered func(linear.Outcome)) {
	w.askAbout(s.id, status.Ask(s.id.String(), linear.Look), answered, func(t shard.Token) shard.Event {
		return &shard.Get{Token: t, ID: s.id}
	})
}

func (w *World) askAbout(id txnid.ID, told, answered func(linear.Outcome), ev func(shard.Token) shard.Event) {
	w.cluster.Ask(id, ev, func(r *shard.Reply) {
		o := outcomeOf(r)
		told(o)
		answered(o)
	})
}

// outcomeOf returns what a response reveals about the transaction.
func outcomeOf(r *shard.Reply) linear.Outcome {
	switch {
	case r == nil:
		return linear.Nothing
	case r.Err != nil && r.Err.Code == reason.NotFound:
		return linear.NotFound
	case r.Err != nil && r.Err.Code == reason.AlreadyCommitted:
		return linear.Committed
	case r.Err != nil || r.View == nil:
		return linear.Nothing
	case !r.View.Txn.Status.Decided():
		return linear.Open
	case r.View.Txn.Abort != nil:
		return linear.Aborted
	default:
		return linear.Committed
	}
}
