package actions

import (
	"cmp"
	"slices"
	"strings"

	"github.com/assent-tx/assent/internal/core/shard"
	"github.com/assent-tx/assent/internal/core/txn"
	"github.com/assent-tx/assent/internal/protocol/txnid"
	"github.com/assent-tx/assent/internal/test/sim"
)

// The auditor checks these invariants, in the functions that follow each in parentheses:
//
//   - An action's do is called only once the caller's log shows it started, and everything that it waits for is prepared or
//     has a logged response. (called, ready)
//   - An undo follows ABORT and the undos of later actions. Unless the service keeps tombstones, it also follows the response to
//     do, and carries its result. (called, undoneBefore, act)
//   - An after-commit action waits for all other branches, for its delay and, after a hazard, for an operator. (called)
//   - No delay and no saga's timeout ends early, even after a wrong clock was corrected. (called, checkTimeout)
//   - Payloads are kept until the branch ends, and no call has an id that its service was allowed to forget. (called,
//     notForgotten)
//   - COMMIT matches what every service did, and a branch that the log shows as ended has ended. (decided, ends)
//   - No other transaction uses a key until all of its holder's branches at that service have ended. (use, over)
//   - An action ends as not contacted only if no attempt left a node, and as a hazard only a minute after a recorded doubt.
//     (ends)
//   - A paused shard calls no service, and begins, decides and forgets nothing. (called, checkPause)
//   - If the effects of a restored saga contradict its outcome, the saga was listed as a hazard. (finalForked)
//   - A transaction with a started action yields only while it waits for a lock. (recorded)
//   - Replicas and restored snapshots equal a replay of the log, which is consistent after every entry. (commit, apply, save)
//   - Everything ends. Committed actions took effect once, aborted ones were undone or never ran, and each check agrees with its
//     local transaction. (final)

// book holds what the log records about a transaction. Its int fields are log indexes; 0 means not yet.
type book struct {
	begun     bool
	beganMs   uint64
	called    bool // a do or undo has been sent
	decision  sim.Decision
	decidedAt int
	decidedUs int64
	decidedMs uint64
	answered  []int // by branch: where the response to its do was recorded
	doubted   []int
	ended     []int
	heldAt    int // where a hazard began to hold back the post-commit actions
	freedAt   int // where an operator resolved that hazard
	settled   []bool
	dropped   bool
}

func newBook(parts int) book {
	return book{answered: make([]int, parts), doubted: make([]int, parts), ended: make([]int, parts), settled: make([]bool, parts)}
}

// auditor checks the core's behavior against the log and the state of the services.
type auditor struct {
	w *world
	// forgotten lists, per service, the increasing watermarks sent to it, each with the sender's applied
	// index at that time.
	forgotten map[string][]told
	// paused is true from a restore that pauses the shard until the log records the release.
	paused bool
}

type told struct {
	below txnid.ID
	at    int
}

func newAuditor(w *world) auditor { return auditor{w: w, forgotten: map[string][]told{}} }

func decisionOf(t *txn.Txn) sim.Decision {
	switch {
	case !t.Status.Decided():
		return sim.Undecided
	case t.Abort != nil:
		return sim.Abort
	}
	return sim.Commit
}

// recorded processes an entry that has just been appended to the log.
func (a *auditor) recorded(lines []string, effects []txn.Effect) {
	for _, line := range lines {
		if words := strings.Fields(line); words[0] == "RESOLVE" && words[len(words)-1] == "drop" {
			if id, err := txnid.Parse(words[1]); err == nil {
				a.w.byID[id].dropped = true
			}
		}
	}
	for i := range effects {
		e := &effects[i]
		a.checkPause(e)
		j := a.w.byID[e.ID]
		if j == nil {
			continue
		}
		if e.Kind == txn.EffectWounded && !e.Waiting && j.called {
			a.w.Fail("%s was wounded while not waiting, although one of its actions may have run", a.w.short(j.id.String()))
		}
		t := a.w.log.tip.Get(e.ID)
		if e.Kind == txn.EffectForgotten { // it may have ended in this entry
			t = e.Txn
		}
		if t != nil {
			a.follow(j, t)
		}
	}
}

// follow records the changes to a transaction and checks that they are justified.
func (a *auditor) follow(j *job, t *txn.Txn) {
	w, at := a.w, len(a.w.log.entries)
	if !j.begun {
		j.beganMs = a.startMs(t.BeganMs)
	}
	j.begun = true
	if d := decisionOf(t); d != j.decision {
		if j.decision != sim.Undecided {
			w.Fail("decision of %s changed from %s to %s", w.short(j.id.String()), j.decision, d)
		}
		j.decision, j.decidedAt, j.decidedUs, j.decidedMs = d, at, w.NowUs(), a.startMs(t.DecidedMs)
		a.checkTimeout(j, t)
		a.decided(j)
	}
	if t.Status == txn.Preparing || t.Status.Decided() {
		// The client never enlisted these branches, or a restore has lost them. They can no longer be added.
		for i := len(t.Branches); i < len(j.parts); i++ {
			j.ended[i] = cmp.Or(j.ended[i], at)
		}
	}
	for i := range t.Branches {
		b := &t.Branches[i]
		if b.Action != nil && b.Action.Progress == txn.Done && j.answered[i] == 0 {
			j.answered[i] = at
			if j.doubted[i] != 0 {
				w.Hit(DoubtUndone)
			}
		}
		if b.Action != nil && b.Action.Progress == txn.Doubted && j.doubted[i] == 0 {
			j.doubted[i] = at
		}
		if b.Status != txn.BranchOpen && b.Status != txn.BranchFinishing && b.Status != txn.BranchInOutbox && j.ended[i] == 0 {
			j.ended[i] = at
			a.ends(j, i, b)
		}
	}
	j.listed = j.listed || t.Status.Ended() && t.NeedsOperator()
	a.checkRestored(j, t)
	held := t.Hazard() && t.Resolution == "" && j.parts[0].kind != txn.Check // a check confirms its messages
	switch {
	case held && j.heldAt <= j.freedAt:
		j.heldAt = at
		if t.InOutbox() {
			w.Hit(HeldBack)
		}
	case !held && j.heldAt > j.freedAt:
		j.freedAt = at
		if t.InOutbox() {
			w.Hit(RanAfterAll)
		}
	}
}

// decided checks that a commit is justified by the state of every service.
func (a *auditor) decided(j *job) {
	w := a.w
	if j.decision == sim.Abort {
		w.Hit(Aborted)
		return
	}
	w.Hit(Committed)
	for i := range j.parts {
		p := &j.parts[i]
		o := p.service.row(j.id, uint32(i)).outcome
		ready := o == sim.Done
		if p.kind == 0 {
			ready = o == sim.Prepared || o == sim.ReadOnly
		}
		if p.kind != txn.Retriable && p.kind != txn.Check && !ready && !p.byHand {
			w.Fail("%s committed although %s is %s", w.short(j.id.String()), w.name(j.id, uint32(i)), o)
		}
	}
	if j.parts[0].kind == txn.Check && j.local != sim.Committed {
		w.Fail("%s committed although its client's local transaction did not", w.short(j.id.String()))
	}
}

// ends checks that a branch that has ended according to the log has also ended at its service.
func (a *auditor) ends(j *job, i int, b *txn.Branch) {
	w, p, f := a.w, &j.parts[i], b.Status
	o := p.service.row(j.id, uint32(i)).outcome
	wrong := false
	switch {
	case j.settled[i] || p.byHand:
	case f == txn.BranchDropped:
		wrong = !j.dropped
		w.Hit(Dropped)
	case f == txn.BranchHazardUnknown && p.kind == txn.Undoable: // left to an operator
		wrong, p.byHand = j.doubted[i] == 0 || w.NowUs() < j.decidedUs+minute-5*second, true
		w.Hit(DoubtHazard)
	case f == txn.BranchNeverContacted && p.kind == txn.Undoable:
		wrong = p.sent
		if b.Action.Progress == txn.Started {
			w.Hit(NotContacted)
		}
	case p.kind == 0:
		wrong = o == sim.Prepared
	case p.kind == txn.Undoable && j.decision == sim.Abort:
		wrong = o == sim.Done
	case p.kind == txn.Retriable && j.decision == sim.Commit:
		wrong = o != sim.Done
	}
	if wrong {
		w.Fail("%s ended as %s in the log, but is %s at its service", w.name(j.id, uint32(i)), f, o)
	}
}

// over reports whether a branch no longer needs its keys.
func (a *auditor) over(j *job, i int) bool {
	p := &j.parts[i]
	if p.kind == txn.Retriable || p.kind == txn.Check || p.byHand {
		return true
	}
	if j.ended[i] == 0 {
		return false
	}
	o := p.service.row(j.id, uint32(i)).outcome
	return o != sim.Prepared && (o != sim.Done || j.decision == sim.Commit)
}

// forgets checks that a branch has ended before the watermark allows its service to delete the row.
func (a *auditor) forgets(at ref, r *row) {
	j := a.w.byID[at.id]
	if j.ended[at.branch] == 0 && j.begun {
		a.w.Fail("a service may forget %s, which is %s and has not ended", a.w.name(at.id, at.branch), r.outcome)
	}
}

// called checks a call against the prefix of the log that the calling node has applied.
func (a *auditor) called(n *node, c *shard.Call) {
	w, j, i := a.w, a.w.byID[c.ID], int(c.Branch)
	p := &j.parts[i]
	known := func(entry int) bool { return entry != 0 && entry <= n.applied }
	unless := func(ok bool, why string) {
		if !ok {
			w.Fail("node %d: %s of %s %s", n.index, c.Phase, w.name(c.ID, c.Branch), why)
		}
	}
	unless(!n.Shard.State().Paused(), "while the shard is paused")
	decided := sim.Undecided
	if known(j.decidedAt) {
		decided = j.decision
	}
	switch c.Phase {
	case shard.PhasePrepare:
		unless(decided == sim.Undecided, "after the decision")
		unless(a.ready(j, i, known), "before its dependencies")
		return
	case shard.PhaseCommit:
		unless(decided == sim.Commit, "before COMMIT is in the log")
		return
	case shard.PhaseRollback:
		unless(decided == sim.Abort, "before ABORT is in the log")
		return
	case shard.PhaseExecute, shard.PhaseValidate:
		unless(false, "which has nothing to execute")
	case shard.PhaseDo, shard.PhaseUndo:
	}
	unless(len(c.Operations) == 1 && string(c.Operations[0]) == string(payload), "without its payload")
	unless(!known(j.ended[i]), "which has ended")
	a.notForgotten(n, c)
	j.called = true
	switch {
	case c.Phase == shard.PhaseUndo:
		unless(decided == sim.Abort, "before ABORT is in the log")
		unless(known(j.answered[i]) || p.service.sdk, "before the response to its do is in the log")
		for k := range j.parts {
			unless(known(j.ended[k]) || known(j.doubted[k]) || !a.undoneBefore(j, k, i), "before that of "+w.name(c.ID, uint32(k)).String())
		}
	case p.kind == txn.Retriable:
		unless(decided == sim.Commit, "before COMMIT is in the log")
		unless(j.heldAt <= j.freedAt || !known(j.heldAt), "despite an unresolved hazard")
		unless(w.time().WallMs >= j.decidedMs+p.delayMs, "too early")
		if p.delayMs > 0 {
			a.hitAfterJump(DelayAfterJump)
		}
		for k := range j.parts {
			if j.parts[k].kind != txn.Retriable || slices.Contains(p.after, uint32(k)) {
				unless(known(j.ended[k]), "before the end of "+w.name(c.ID, uint32(k)).String())
			}
		}
	default:
		unless(n.Shard.State().Get(c.ID).Branches[i].Action.Progress != txn.Idle, "before its start is in the log")
		unless(!known(j.answered[i]), "which has already responded")
		unless(decided != sim.Commit, "after the commit")
		if decided == sim.Undecided {
			unless(a.ready(j, i, known), "before its dependencies")
		} else {
			unless(!p.service.sdk, "which can be undone without it")
			w.Hit(AskedFirst)
		}
	}
}

// before returns the undoable action that immediately precedes branch i, or -1 if there is none. Actions
// that run as part of their step precede all others.
func (j *job) before(i int) int {
	last := -1
	for k := range j.parts {
		if j.parts[k].kind == txn.Undoable && j.turn(k) < j.turn(i) && (last < 0 || j.turn(k) > j.turn(last)) {
			last = k
		}
	}
	return last
}

func (j *job) turn(k int) int {
	if j.parts[k].now {
		return k
	}
	return len(j.parts) + k
}

// notBefore reports whether k is an undoable action that is not ordered before i, or depends on one.
func (j *job) notBefore(k, i int) bool {
	p := &j.parts[k]
	return p.kind == txn.Undoable && j.turn(k) >= j.turn(i) ||
		slices.ContainsFunc(p.after, func(m uint32) bool { return j.notBefore(int(m), i) })
}

// ready reports whether every predecessor of branch i is prepared or done.
func (a *auditor) ready(j *job, i int, known func(int) bool) bool {
	p := &j.parts[i]
	needs := slices.Clone(p.after)
	if p.inOrder && !p.now {
		for k := range j.parts {
			if o := &j.parts[k]; (o.kind == 0 || o.kind == txn.Undoable) && !j.notBefore(k, i) {
				needs = append(needs, uint32(k))
			}
		}
	}
	for _, k := range needs {
		o := &j.parts[k]
		yes := known(j.answered[k])
		if o.kind == 0 {
			has := o.service.row(j.id, k).outcome
			overtaken := o.votedYes && j.decidedAt != 0 && !known(j.decidedAt) // a newer leader has decided and ended the branch
			yes = has == sim.Prepared || has == sim.ReadOnly || o.byHand || overtaken
		}
		if !yes {
			return false
		}
	}
	return true
}

// undoneBefore reports whether k must be compensated before i. That is the case if k names i as a
// dependency, or if k follows i in any other way and it is too early for an undo to count as stuck.
func (a *auditor) undoneBefore(j *job, k, i int) bool {
	p := &j.parts[k]
	if k == i || p.kind != txn.Undoable {
		return false
	}
	return slices.Contains(p.after, uint32(i)) || j.behind(k, i) && a.w.NowUs() < j.decidedUs+minute
}

// behind reports whether k waits for i, directly or through other branches.
func (j *job) behind(k, i int) bool {
	leads := func(m uint32) bool { return int(m) == i || j.behind(int(m), i) }
	p, before := &j.parts[k], j.before(k)
	return slices.ContainsFunc(p.after, leads) || p.inOrder && before >= 0 && leads(uint32(before))
}

// notForgotten checks that no action is called after its service was allowed to forget it, as far as the
// caller's prefix of the log shows.
func (a *auditor) notForgotten(n *node, c *shard.Call) {
	list := a.forgotten[c.Service]
	for _, t := range list {
		if t.at <= n.applied && c.ID.Less(t.below) {
			a.w.Fail("node %d: %s of %s, which %s was allowed to forget", n.index, c.Phase, a.w.name(c.ID, c.Branch), c.Service)
		}
	}
	if len(list) == 0 || list[len(list)-1].below.Less(c.Forgotten) {
		a.forgotten[c.Service] = append(list, told{c.Forgotten, n.applied})
	}
}

// settled reports whether nothing is left to do.
func (a *auditor) settled() bool {
	tip := a.w.log.tip
	return tip.Live() == 0 && len(tip.OutboxIDs()) == 0 && tip.Hazards() == 0 && !tip.Paused()
}

// final compares the state of the services with the log at the end of the run.
func (a *auditor) final() {
	w := a.w
	if !a.settled() || w.log.tip.LockOwners() > 0 {
		w.Fail("unfinished work or locks remain:\n%s", w.log.tip)
	}
	for _, j := range w.jobs {
		if j.forked {
			a.finalForked(j)
			continue
		}
		if j.begun && j.parts[0].kind == txn.Check && (j.decision == sim.Commit) != (j.local == sim.Committed) {
			w.Fail("%s has decision %s, but its client's local transaction is %s", w.short(j.id.String()), j.decision, j.local)
		}
		for i := range j.parts {
			p := &j.parts[i]
			r := p.service.row(j.id, uint32(i))
			compensated := j.answered[i] != 0 && r.outcome == sim.Undone // a retry has ended the doubt before a settlement was recorded
			if j.doubted[i] != 0 && p.byHand && !j.listed && !compensated {
				w.Fail("%s needs an operator but was never listed", w.name(j.id, uint32(i)))
			}
			if !j.fits(i) && !p.byHand || r.effects > 1 {
				w.Fail("%s has decision %s, but %s is %s and took effect %d times",
					w.short(j.id.String()), j.decision, w.name(j.id, uint32(i)), r.outcome, r.effects)
			}
		}
	}
}

// fits reports whether the state of a branch at its service matches the decision in the log.
func (j *job) fits(i int) bool {
	p := &j.parts[i]
	o := p.service.row(j.id, uint32(i)).outcome
	if p.kind == 0 {
		return o.Fits(j.decision, false) && o != sim.Prepared
	}
	return o.FitsAction(p.kind, j.decision) || p.kind == txn.Retriable && j.dropped && o == sim.Nothing
}
