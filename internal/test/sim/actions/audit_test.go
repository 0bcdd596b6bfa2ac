package actions

import (
	"slices"
	"strings"
	"testing"

	"github.com/assent-tx/assent/internal/core/dispatch"
	"github.com/assent-tx/assent/internal/core/shard"
	"github.com/assent-tx/assent/internal/core/txn"
	"github.com/assent-tx/assent/internal/protocol/reason"
	"github.com/assent-tx/assent/internal/protocol/txnid"
	"github.com/assent-tx/assent/internal/test/sim"
)

// Few seeds reach the runs in this file, so the tests write the log and make the calls themselves. The auditor must accept
// each correct run, and reject the faulty one that is closest to it.

// script plays one transaction with a branch of each kind, and returns the auditor's complaint. Branch i is at service i.
func script(kinds []txn.ActionKind, play func(*job)) string {
	w := newWorld(0, Options{}, nil)
	return w.Run(func() {
		w.start()
		j := &job{w: w, id: txnid.New(w.time().WallMs, [10]byte{}), book: newBook(len(kinds))}
		for i, kind := range kinds {
			j.parts = append(j.parts, part{service: w.services[i], kind: kind, inOrder: kind == txn.Undoable})
		}
		w.jobs, w.byID[j.id] = []*job{j}, j
		w.log.term = 1
		j.record(txn.AppendBoot(nil, txn.Boot{Incarnation: 1, Shards: 1}), txn.AppendLead(nil, txn.Lead{}), txn.AppendLevel(nil, txn.Level))
		play(j)
	}).Failure
}

// record commits one entry.
func (j *job) record(commands ...[]byte) {
	entry := append(make([]byte, txn.HeaderBytes), slices.Concat(commands...)...)
	txn.PutHeader(entry, j.w.log.term, j.w.time().WallMs)
	j.w.log.commit(entry)
}

func (j *job) recordBegin() {
	b := &txn.Begin{ID: j.id, TimeoutMs: 1000}
	for i := range j.parts {
		p := &j.parts[i]
		b.Branches = append(b.Branches, txn.BeginBranch{Service: p.service.name, Generation: 1, Ops: [][]byte{payload}, Action: p.action()})
	}
	j.record(txn.AppendBegin(nil, b))
}

func (j *job) recordAbort() {
	j.record(txn.AppendAbort(nil, txn.AbortCmd{ID: j.id, Reason: reason.ClientRollback}))
}

// call has a branch's service serve a call, and returns the branch's state there.
func (j *job) call(phase shard.Phase, branch uint32) sim.Outcome {
	s := j.parts[branch].service
	r := s.row(j.id, branch)
	s.serve(&shard.Call{ID: j.id, Branch: branch, Phase: phase, Request: dispatch.Request{Service: s.name, Result: r.result}})
	return r.outcome
}

// require ends a script that has not reached its case.
func (j *job) require(reached bool, what string) {
	if !reached {
		j.w.Fail("the script does not reach its case: %s\n%s", what, j.w.log.tip)
	}
}

func wantComplaint(t *testing.T, got, want string) {
	t.Helper()
	if (got == "") != (want == "") || !strings.Contains(got, want) {
		t.Errorf("the auditor reports %q, want %q", got, want)
	}
}

// A deposed leader retries an action after its successor has rolled back the branch that the action waited for.
func TestActionMayFollowAReadOnlyVoteThatWasRolledBack(t *testing.T) {
	for voted, want := range map[bool]string{true: "", false: "is called too early"} {
		wantComplaint(t, script([]txn.ActionKind{0, txn.Undoable}, func(j *job) {
			j.recordBegin()
			for voted && j.call(shard.PhasePrepare, 0) != sim.ReadOnly { // the service draws its vote
				*j.parts[0].service.row(j.id, 0), j.parts[0].votedYes = row{}, false
			}
			deposedAt := len(j.w.log.entries)
			j.recordAbort()
			j.require(j.call(shard.PhaseRollback, 0) == sim.RolledBack && j.decidedAt > deposedAt, "a rollback that the caller has missed")
			if !j.w.audit.ready(j, 1, func(entry int) bool { return entry != 0 && entry <= deposedAt }) {
				j.w.Fail("the action is called too early")
			}
		}), want)
	}
}

// A restore loses a step whose message the old cluster has sent. Once the transaction is sealed, the step cannot return.
func TestServiceMayForgetALostStepBeforeTheDecision(t *testing.T) {
	for sealed, want := range map[bool]string{true: "", false: "a service may forget t1/2"} {
		wantComplaint(t, script([]txn.ActionKind{txn.Check, txn.Retriable}, func(j *job) {
			w, receiver := j.w, j.parts[1].service
			check := &txn.CheckAction{Service: j.parts[0].service.name, Generation: 1, Action: "act", Payload: payload}
			j.record(txn.AppendOpen(nil, &txn.Open{ID: j.id, TimeoutMs: 1000, IdleMs: 1000, Check: check}))
			b := w.backUp()
			j.require(j.call(shard.PhaseDo, 1) == sim.Done, "a message of the old cluster")
			w.restore(b)
			j.record(txn.AppendLead(nil, txn.Lead{}), txn.AppendEndPause(nil))
			if sealed {
				j.record(txn.AppendSeal(nil, j.id)) // starts the check
				j.record(txn.AppendActed(nil, &txn.Acted{ID: j.id}), txn.AppendSeal(nil, j.id))
			}
			got := w.log.tip.Get(j.id)
			j.require(len(got.Branches) == 1 && !got.Status.Decided() && (got.Status == txn.Preparing) == sealed, "an undecided transaction")
			receiver.forget(txnid.Floor(j.id.UnixMs() + 1))
		}), want)
	}
}

// An operator takes over a doubted action. A retry ends the doubt before the settlement is recorded, so nothing is listed.
func TestDoubtedActionMayBeCompensatedWithoutAHazard(t *testing.T) {
	for left, want := range map[sim.Outcome]string{sim.Undone: "", sim.Done: "needs an operator but was never listed"} {
		wantComplaint(t, script([]txn.ActionKind{txn.Undoable}, func(j *job) {
			j.recordBegin()
			j.call(shard.PhaseDo, 0)
			j.recordAbort()
			j.record(txn.AppendDoubt(nil, txn.Doubt{ID: j.id}))
			j.parts[0].byHand = true
			j.record(txn.AppendActed(nil, &txn.Acted{ID: j.id}))
			if left == sim.Undone {
				j.call(shard.PhaseUndo, 0)
			}
			j.record(txn.AppendAck(nil, txn.Ack{ID: j.id, Status: txn.BranchDone}))
			j.require(j.doubted[0] != 0 && j.answered[0] > j.doubted[0] && !j.listed, "a doubt that a response has ended")
			j.w.audit.final()
		}), want)
	}
}

// An operator settles an action as done and resolves the hazard. An undo that was still on its way then contradicts that.
func TestLateResponseMayReopenAResolvedHazard(t *testing.T) {
	for operatorReturns, want := range map[bool]string{true: "", false: "unfinished work"} {
		wantComplaint(t, script([]txn.ActionKind{txn.Undoable}, func(j *job) {
			w := j.w
			j.recordBegin()
			j.call(shard.PhaseDo, 0)
			j.recordAbort()
			j.settled[0], j.parts[0].byHand = true, true
			j.record(txn.AppendSettle(nil, txn.SettleCmd{ID: j.id, Committed: true, Reason: "gone"}), txn.AppendResolve(nil, j.id, "seen"))
			j.require(w.audit.settled(), "a resolved hazard")
			reopened := false
			w.At(minute, func() {
				j.call(shard.PhaseUndo, 0)
				j.record(txn.AppendAck(nil, txn.Ack{ID: j.id, Status: txn.BranchDone}))
				reopened = w.log.tip.Hazards() == 1
				w.log.elect(0)
			})
			w.healed = true
			if operatorReturns {
				w.drain()
			} else {
				w.RunUntil(6 * minute)
			}
			j.require(reopened, "a hazard that is open again")
			w.audit.final()
		}), want)
	}
}
