package order

import (
	"encoding/binary"

	"github.com/assent-tx/assent/internal/core/shard"
	"github.com/assent-tx/assent/internal/core/txn"
	"github.com/assent-tx/assent/internal/protocol/reason"
	"github.com/assent-tx/assent/internal/protocol/txnid"
)

const (
	database = "db"
	payments = "pay"
	broker   = "bus"
	checker  = "app"

	// generation is above the generations that a restore skips, so that every shard admits it unregistered.
	generation = 1 << 20
	// patientMs is a timeout that no transaction may reach.
	patientMs = 1_000_000
)

// job is a transaction, with what its client and its services know about it.
type job struct {
	id        txnid.ID
	branches  []txn.BeginBranch
	messages  map[uint32]*message // by branch
	timeoutMs uint32
	term      uint64 // the highest of its calls since the latest restore

	registry *txn.Service // what its locks were derived from, if it uses the declaring service

	row      int // the row that it updates
	votesNo  bool
	misspelt bool // one of its messages has a destination that does not exist
	checked  bool
	onePhase bool
	local    *localCommit // nil unless it has decided_by

	locked    []int  // its rows in the ledger
	writtenAt uint64 // the event at which it changed them, or 0

	// localCommitted and localRefused exclude each other, as a marker row does.
	localCommitted, localRefused bool
	rowEnded                     bool // the database has the outcome
	lost                         bool // a restore has taken the job from its client

	// readyAt is the event at which the job had every vote, or at which it was submitted if it needs none.
	// committedAt is the event at which its COMMIT was applied. 0 means not yet.
	readyAt, committedAt uint64
}

type message struct {
	job      *job
	branch   uint32
	keys     []string // its order keys
	rejected bool     // the broker never accepts it
	listed   bool     // it keeps its listed order
	failed   bool     // the broker has been called for it without success, so its list may have continued
	received bool
	token    string // of its first delivery, unless a restore has taken its place in the queue
}

func (w *world) newID() txnid.ID {
	var random [10]byte
	binary.BigEndian.PutUint64(random[:], w.Uint64())
	shards := uint32(w.opt.Shards)
	return txnid.New(w.time().WallMs+1, random).WithHome(w.Uint32N(shards), shards)
}

func (w *world) newJob() {
	j := &job{
		id: w.newID(), messages: map[uint32]*message{},
		timeoutMs: patientMs, row: w.IntN(4), checked: w.Chance(20), readyAt: w.Taken(),
	}
	w.jobs, w.byID[j.id] = append(w.jobs, j), j
	if w.opt.LocalCommits && w.Chance(80) {
		w.submitLocal(j)
		return
	}
	if j.checked {
		w.addMessages(j)
		w.open(j)
		return
	}
	if w.Chance(20) {
		j.timeoutMs = uint32(5 + w.IntN(300))
	}
	if w.Chance(35) {
		w.submitInOnePhase(j)
		return
	}
	if w.Chance(70) {
		j.votesNo, j.readyAt = w.Chance(8), 0
		j.add(database, nil)
	}
	if w.Chance(30) {
		j.add(payments, &txn.Action{Name: "charge", Kind: txn.Undoable, InOrder: w.Chance(70)})
	}
	w.addMessages(j)
	w.submit(j, &txn.Begin{ID: j.id, TimeoutMs: j.timeoutMs, Branches: j.branches})
}

func (w *world) submit(j *job, c *txn.Begin) {
	w.request(j, func(token shard.Token) shard.Event {
		c.Locks, c.Foreign = w.planLocks(j)
		return &shard.Submit{Token: token, ID: j.id, Begin: txn.AppendBegin(nil, c), Wait: shard.WaitNone}
	}, func(*shard.View) {})
}

func (j *job) add(service string, a *txn.Action) *txn.BeginBranch {
	j.branches = append(j.branches,
		txn.BeginBranch{Service: service, Generation: generation, Isolated: true, Ops: [][]byte{[]byte("1")}, Action: a})
	return &j.branches[len(j.branches)-1]
}

func (w *world) addMessages(j *job) {
	for i := range 1 + w.IntN(4) {
		m := &message{job: j, branch: uint32(len(j.branches)), rejected: w.Chance(1)}
		if j.checked {
			m.branch++ // the check is the first branch
		}
		b := j.add(broker, w.drawOrder(m))
		if i > 0 && w.Chance(40) {
			b.After = []uint32{uint32(len(j.branches) - 2)}
		}
		m.listed = len(m.keys) == 0 && b.After == nil
		b.Action.InOrder = m.listed
		j.messages[m.branch] = m
		if i == 0 && w.Chance(8) {
			j.misspelt, m.rejected = true, true
		}
	}
}

// open runs a transaction with a check: its client declares the messages, commits a local transaction, and
// then requests the commit, unless it dies first.
func (w *world) open(j *job) {
	open := txn.AppendOpen(nil, &txn.Open{
		ID: j.id, TimeoutMs: uint32(50 + w.IntN(3000)), IdleMs: 500,
		Check: &txn.CheckAction{Service: checker, Generation: generation, Action: "check", Payload: []byte("1")},
	})
	step := &txn.Enlist{ID: j.id, Step: 1, Branches: []txn.EnlistBranch{{Service: broker, Generation: generation}}}
	for _, b := range j.branches {
		step.Ops = append(step.Ops, txn.EnlistOp{Payload: b.Ops[0], Action: b.Action, After: b.After})
	}
	if w.Chance(70) {
		w.lockRows(j)
	}
	commit := func(v *shard.View) {
		j.localCommitted = !v.Txn.Status.Decided() && !j.localRefused && w.Chance(90)
		if j.localCommitted {
			j.writtenAt = w.Taken()
		}
		if j.localCommitted && w.Chance(70) {
			w.request(j, func(token shard.Token) shard.Event {
				return &shard.Seal{Token: token, ID: j.id, Wait: shard.WaitNone}
			}, func(*shard.View) {})
		}
	}
	w.request(j, func(token shard.Token) shard.Event {
		return &shard.Submit{Token: token, ID: j.id, Begin: open, Work: shard.Interactive, Wait: shard.WaitNone}
	}, func(*shard.View) {
		w.request(j, func(token shard.Token) shard.Event {
			step.Locks, step.Foreign = w.planLocks(j)
			return &shard.Enlist{Token: token, ID: j.id, Step: 1, Enlist: txn.AppendEnlist(nil, step)}
		}, commit)
	})
}

// request retries a client's request until it succeeds.
func (w *world) request(j *job, ev func(shard.Token) shard.Event, then func(*shard.View)) {
	if j.lost {
		return
	}
	done := false
	w.once(j.id, ev, func(reply *shard.Reply) {
		if done || j.lost {
			return
		}
		done = reply.Err == nil || reply.Err.Code == reason.IDExpired
		if reply.Err == nil {
			then(reply.View)
		}
	})
	w.At(300*ms, func() {
		if !done {
			done = true
			w.request(j, ev, then)
		}
	})
}

// once sends a request to the leader of the transaction's home.
func (w *world) once(id txnid.ID, ev func(shard.Token) shard.Event, done func(*shard.Reply)) {
	leader := w.home(id).leader
	w.lastToken++
	leader.waiting[w.lastToken] = done
	leader.Step(ev(w.lastToken))
}

// operate plays an operator, who resolves hazards and drops messages that the broker will never accept.
func (w *world) operate() {
	for _, l := range w.logs {
		for _, id := range l.state.OutboxIDs() {
			t := l.state.Get(id)
			if t.MessagesHeld() {
				w.once(id, func(token shard.Token) shard.Event {
					return &shard.Resolve{Token: token, ID: id, Note: "checked", AfterCommit: shard.RunAfterCommit}
				}, nil)
			}
			for i := range t.Branches {
				if t.Branches[i].Status == txn.BranchInOutbox && w.byID[id].messages[uint32(i)].rejected && w.Chance(50) {
					w.once(id, func(token shard.Token) shard.Event {
						return &shard.Settle{Token: token, ID: id, Branch: uint32(i), Reason: "no such destination"}
					}, nil)
				}
			}
		}
	}
	w.At(second, w.operate)
}
