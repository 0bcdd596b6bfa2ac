package exhaust

import (
	"slices"
	"strings"

	"github.com/assent-tx/assent/internal/core/lock"
	"github.com/assent-tx/assent/internal/core/shard"
	"github.com/assent-tx/assent/internal/core/txn"
	"github.com/assent-tx/assent/internal/protocol/reason"
	"github.com/assent-tx/assent/internal/protocol/txnid"
	"github.com/assent-tx/assent/internal/test/sim"
)

// fact is the oracle's record of a transaction.
type fact struct {
	begun    bool
	decision sim.Decision
	told     [3]bool // by decision: whether any client has received it
	actionFacts

	ready             bool
	checked           string // the outcome in the first CHECKED
	rewound           bool   // a backup without its decision was restored
	undecidedInBackup bool   // that backup had its BEGIN
}

// judge updates the oracle's records with an appended entry and checks that the replicated state machine
// reached the same result.
func (w *world) judge(entry []byte) {
	before := ""
	computed, _, err := txn.Header(entry)
	if err != nil {
		w.fail("an entry without a header: %v", err)
	}
	if computed != w.raftTerm {
		before = w.tip.String()
	}
	was := make([]txn.Status, len(w.ids))
	for t, id := range w.ids {
		if rec := w.tip.Get(id); rec != nil {
			was[t] = rec.Status
		}
	}
	var effects []txn.Effect
	if err := w.tip.Apply(uint64(len(w.log)), w.raftTerm, entry, &effects); err != nil {
		w.fail("entry %d cannot be applied: %v", len(w.log), err)
	}
	if computed != w.raftTerm {
		w.unless(w.tip.String() == before, "an entry computed in term %d and appended in term %d changed the state", computed, w.raftTerm)
		return
	}
	lines, err := txn.Describe(entry)
	if err != nil {
		w.fail("entry %d cannot be described: %v", len(w.log), err)
	}
	for _, line := range lines {
		w.record(strings.Fields(line), was, effects)
	}
	for t, id := range w.ids {
		w.matches(t, w.tip.Get(id), "the log")
	}
}

// record updates the oracle's records with one command.
func (w *world) record(words []string, was []txn.Status, effects []txn.Effect) {
	if len(words) < 2 {
		return
	}
	id, err := txnid.Parse(words[1])
	if err != nil {
		return // the command does not concern a transaction
	}
	t := w.named[id]
	f := &w.facts[t]
	if len(w.cfg.Work[t].Actions) > 0 {
		f.note(words)
	}
	if f.decision != sim.Undecided {
		return // the first decision wins
	}
	switch words[0] {
	case "BEGIN":
		f.begun = f.begun || !w.tip.Expired(id)
	case "READY", "CHECKED":
		f.recordLocal(words)
	case "COMMIT":
		w.unless(f.begun, "COMMIT of t%d, which never began", t+1)
		for b := range w.rows[t] {
			r := &w.rows[t][b]
			voted := r.outcome == sim.Prepared || r.outcome == sim.Committed || r.outcome == sim.Nothing && r.vote == shard.VoteReadOnly
			if a := w.cfg.Work[t].Actions[b]; a != nil {
				voted = a.Kind == txn.Retriable || r.outcome == sim.Done && f.done.has(b)
			}
			w.unless(voted || r.endedBy, "COMMIT of t%d, but its branch %d is %s", t+1, b+1, r.outcome)
		}
		f.decision = sim.Commit
	case "ABORT":
		if f.mayBeMarked() || !f.begun && w.tip.Expired(id) {
			return
		}
		granted := was[t] == txn.Preparing
		for i := range effects {
			granted = granted || effects[i].Kind == txn.EffectGranted && effects[i].ID == id
		}
		if f.begun && w.cfg.Work[t].OnePhase && granted && words[len(words)-1] != "refused" {
			return // in one phase, only the participant's response decides
		}
		w.unless(!f.told[sim.Commit], "t%d aborts after it was reported as committed", t+1)
		f.decision = sim.Abort
	case "SETTLE": // for a revoked transaction, the outcome that the operator found decides
		f.decision = sim.Abort
		if words[len(words)-1] == "committed" {
			f.decision = sim.Commit
		}
		w.unless(f.decision == sim.Commit || !f.told[sim.Commit], "t%d is settled as rolled back after it was reported as committed", t+1)
	}
}

// matches compares a transaction in the replicated state with the oracle's record of it.
func (w *world) matches(t int, rec *txn.Txn, where string) {
	f := &w.facts[t]
	got := sim.Undecided
	switch {
	case rec == nil:
	case rec.Abort != nil:
		got = sim.Abort
	case rec.Status.Decided():
		got = sim.Commit
	}
	w.unless(got == f.decision && (rec != nil) == (f.begun || f.decision != sim.Undecided),
		"t%d has decision %s in the log, but %s has %s", t+1, f.decision, where, got)
}

// agree checks a node that has just applied an entry.
func (w *world) agree(i int) {
	n := w.nodes[i]
	if err := n.sh.State().Check(); err != nil {
		w.fail("node %d: %v", i, err)
	}
	for t, id := range w.ids {
		rec := n.sh.State().Get(id)
		if n.applied == len(w.log) {
			w.matches(t, rec, "a node")
		} else if rec != nil && rec.Status.Decided() {
			f := w.facts[t].decision
			w.unless((rec.Abort != nil) == (f == sim.Abort) && f != sim.Undecided, "t%d: the log has decision %s, but node %d disagrees", t+1, f, i)
		}
	}
}

// called checks a call as it is sent and adds it to the network.
func (w *world) called(i int, c *shard.Call) {
	n := w.nodes[i]
	t := w.named[c.ID]
	w.unless(n.led, "node %d calls %s of t%d before its LEAD is applied", i, c.Phase, t+1)
	rec := n.sh.State().Get(c.ID)
	if rec == nil {
		w.fail("%s of t%d, which has no record", c.Phase, t+1)
	}
	f := w.facts[t].decision
	switch c.Phase {
	case shard.PhasePrepare:
		asksForResults := c.OnePhase && w.rows[t][c.Branch].outcome == sim.Committed // which cannot run the work again
		w.unless(rec.Status == txn.Preparing && (rec.Revoked == nil || asksForResults),
			"prepare of t%d, which is %s, revoked: %t", t+1, rec.Status, rec.Revoked != nil)
	case shard.PhaseCommit:
		w.unless(rec.Status.Decided() && f == sim.Commit, "commit of t%d is sent, but it is %s", t+1, rec.Status)
	case shard.PhaseRollback:
		w.unless(rec.Status.Decided() && f == sim.Abort || rec.Revoked != nil && c.OnePhase,
			"rollback of t%d is sent, but it is %s", t+1, rec.Status)
	case shard.PhaseDo, shard.PhaseUndo:
		w.calledAction(t, c)
	case shard.PhaseExecute, shard.PhaseValidate:
		w.fail("unexpected %s of one-shot transaction t%d", c.Phase, t+1)
	}
	for _, o := range w.calls {
		w.unless(o.from != i || o.opened != n.opened || o.ID != c.ID || o.Branch != c.Branch || o.Attempt != c.Attempt,
			"node %d calls branch %d of t%d twice with attempt %d", i, c.Branch+1, t+1, c.Attempt)
	}
	w.calls = append(w.calls, &call{Call: *c, txn: t, from: i, opened: n.opened, inNetwork: true})
}

// replied checks a response to a client.
func (w *world) replied(i int, r *shard.Reply) {
	var q *request
	for k := range w.requests {
		if w.requests[k].token == r.Token {
			q = &w.requests[k]
		}
	}
	if q == nil || q.node != i {
		w.fail("node %d replied to request %d, which is not pending there", i, r.Token)
	}
	q.node = -1
	n, t := w.nodes[i], q.txn
	w.unless(n.led || r.View == nil, "node %d replies before its LEAD is applied", i)
	if r.Err != nil && r.View == nil {
		w.refused(i, q, r.Err.Code)
		return
	}
	v := &r.View.Txn
	if q.kind == submits || q.kind == conflicts {
		_, digest := w.begin(t, q.variant())
		conflict := r.Err != nil && r.Err.Code == reason.IDConflict
		w.unless(conflict != (v.NeverBegun || v.Digest == digest),
			"a submission of t%d got the outcome of another body, or a conflict with its own", t+1)
	}
	if r.View.MarkToken != "" && w.locals[t].stage == awaitsMark {
		w.locals[t].stage = hasMark
	}
	if !v.Status.Decided() {
		w.unless(q.cancelled || !q.decided || q.kind != gets,
			"stale read: t%d was decided before the request, but was reported as %s", t+1, v.Status)
		return
	}
	told := sim.Commit
	if v.Abort != nil {
		told = sim.Abort
	}
	f := &w.facts[t]
	f.told[told] = true
	onePhase := w.cfg.Work[t].OnePhase && told == sim.Commit && f.decision != sim.Abort &&
		w.rows[t][0].outcome == sim.Committed
	w.unless(f.decision == told || onePhase, "reported %s for t%d, which is %s", told, t+1, f.decision)
	w.unless(f.told[sim.Commit] != f.told[sim.Abort], "t%d was reported as both committed and aborted", t+1)
	w.unless(r.Err == nil || q.kind == settles && r.Err.Code == reason.BranchEnded || r.Err.Code == reason.IDConflict ||
		r.Err.Code == reason.AlreadyCommitted && told == sim.Commit && q.kind == rollsBack, "an outcome came with %v", r.Err)
	if v.Status.Ended() {
		w.settled(t)
	}
}

// refused checks an error response that carries no outcome.
func (w *world) refused(i int, q *request, code reason.Code) {
	n, t := w.nodes[i], q.txn
	rec := w.tip.Get(w.ids[t])
	deposed := i != w.leader && !n.sh.Leading() // it has applied an entry of its successor
	ok := false
	switch code {
	case reason.OutcomeUnknown:
		ok = q.cancelled || !n.led || !n.claims || deposed
	case reason.NotLeader:
		ok = deposed
	case reason.IDConflict:
		_, digest := w.begin(t, q.variant())
		ok = rec != nil && rec.Digest != digest && !rec.NeverBegun
	case reason.NotFound:
		ok = (q.kind == gets || q.kind == commits) && !q.known
	case reason.IDExpired:
		ok = w.facts[t].rewound && !q.known
	}
	w.unless(ok, "request %d for t%d was rejected with %s", q.token, t+1, code)
}

// excludes checks that no conflicting branch is active at the service that executes c.
func (w *world) excludes(c *call) {
	mine := w.cfg.Work[c.txn].Branches[c.Branch]
	if w.defects || w.facts[c.txn].decision == sim.Commit { // a late request may execute a read-only branch again
		return
	}
	for u := range w.cfg.Work {
		for b, p := range w.cfg.Work[u].Branches {
			if u == c.txn || p.Service != mine.Service || p.Mode == lock.S && mine.Mode == lock.S {
				continue
			}
			r := &w.rows[u][b]
			w.unless(!r.outcome.InDoubt(), "t%d executes at service %s while t%d is prepared there on the same key", c.txn+1, c.Service, u+1)
			w.unless(r.token == "" || r.token < c.Token, "t%d executes at service %s with token %s after t%d with %s",
				c.txn+1, c.Service, c.Token, u+1, r.token)
		}
	}
}

// settled checks that an ended transaction has left no unfinished work at any participant.
func (w *world) settled(t int) {
	if w.facts[t].rewound { // see restsRewound
		return
	}
	for b := range w.rows[t] {
		w.unless(!w.rows[t][b].outcome.InDoubt() || w.defects, "t%d has ended, but its branch %d is prepared", t+1, b+1)
		w.unless(w.rows[t][b].outcome != sim.Done || w.facts[t].decision == sim.Commit,
			"t%d has ended, but its action %d is not undone", t+1, b+1)
	}
}

// holds checks the invariants that apply in every state.
func (w *world) holds() {
	if w.defects {
		return
	}
	for t := range w.rows {
		if w.cfg.Work[t].Local {
			w.followsLocal(t)
		}
		if w.facts[t].rewound { // its branches may be ahead of the log
			continue
		}
		f := w.facts[t].decision
		for b := range w.rows[t] {
			if o := w.rows[t][b].outcome; !o.Fits(f, w.cfg.Work[t].OnePhase) {
				w.fail("branch %d of t%d is %s, the decision is %s", b+1, t+1, o, f)
			}
		}
		if rec := w.tip.Get(w.ids[t]); rec != nil && rec.Status.Ended() {
			w.settled(t)
		}
	}
}

// rests checks a terminal state, in which everything must have ended.
func (w *world) rests() {
	n := w.nodes[w.leader]
	w.unless(n.sh.Leading(), "no leader")
	w.unless(n.sh.State().Live() == 0, "%d transactions never end", n.sh.State().Live())
	w.unless(n.sh.State().TotalOutboxSize() == 0 || slices.ContainsFunc(w.ids, w.heldByLostVote),
		"%d actions stay in the outbox", n.sh.State().TotalOutboxSize())
	w.unless(n.sh.State().LockOwners() == 0, "%d owners never release their locks", n.sh.State().LockOwners())
	for i := range w.requests {
		q := &w.requests[i]
		w.unless(q.node != w.leader, "request %d for t%d never got a reply", q.token, q.txn+1)
	}
	for t := range w.rows {
		if w.facts[t].rewound {
			w.restsRewound(t)
			continue
		}
		rec := w.tip.Get(w.ids[t])
		defect := false
		for b := range w.rows[t] {
			r := &w.rows[t][b]
			if r.endedBy {
				defect = defect || (r.outcome == sim.Committed) != (w.facts[t].decision == sim.Commit)
				continue
			}
			done := !r.outcome.InDoubt() && (w.facts[t].decision != sim.Commit || r.outcome == sim.Committed || r.vote == shard.VoteReadOnly)
			if a := w.cfg.Work[t].Actions[b]; a != nil {
				done = r.outcome.FitsAction(a.Kind, w.facts[t].decision)
			}
			w.unless(done, "branch %d of t%d remains %s, but the decision is %s", b+1, t+1, r.outcome, w.facts[t].decision)
		}
		if rec != nil {
			w.unless(rec.Hazard() == defect, "t%d ended against its decision: %t; hazard recorded: %t", t+1, defect, rec.Hazard())
		}
	}
}

// replayed checks that a node's state equals the state obtained by replaying half of the log, taking and
// restoring a snapshot, and replaying the rest.
func (w *world) replayed(i int) {
	n := w.nodes[i]
	st, first := txn.New(0, 1), 0
	if w.restored != nil {
		st, first = w.load(w.restored.snapshot), w.restored.entries
	}
	var effects []txn.Effect
	for k := first; k < n.applied; k++ {
		if err := st.Apply(uint64(k+1), w.log[k].term, w.log[k].data, &effects); err != nil {
			w.fail("replay of entry %d: %v", k+1, err)
		}
		if k == (first+n.applied)/2 {
			st = w.load(snapshotOf(st))
		}
	}
	w.unless(st.Hash() == n.sh.State().Hash(), "replaying from a snapshot and replaying the whole log produce different states")
}
