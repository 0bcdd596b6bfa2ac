package cluster

import (
	"github.com/assent-tx/assent/internal/core/shard"
	"github.com/assent-tx/assent/internal/protocol/reason"
	"github.com/assent-tx/assent/internal/test/sim/sessions"
)

// This file audits the output of leaders: calls, messages and responses.

// called checks a call to a participant before it is sent.
func (g *group) called(r *replica, call *shard.Call) {
	w := g.c.w
	b := g.books[call.ID]
	if r.lead == nil || call.Term != r.lead.term {
		w.Fail("%s: %s of %s names term %d", r, call.Phase, call.ID, call.Term)
	}
	if b == nil || b.begun == 0 || b.begun > r.applied {
		w.Fail("%s: %s of %s before its BEGIN is applied here", r, call.Phase, call.ID)
	}
	if g.superseded(r) {
		g.c.w.Hit(ZombieCalled)
	}
	w.Mix(uint64(call.Phase)<<8 ^ uint64(call.Attempt))
	g.c.w.Line("%s: %s of %s branch %d attempt %d", r, call.Phase, call.ID, call.Branch, call.Attempt)
	decided := b.decided > 0 && b.decided <= r.applied
	switch call.Phase {
	case shard.PhasePrepare:
		if b.ready == 0 || b.ready > r.applied {
			w.Fail("%s: prepare of %s before its locks were granted or its commit was requested", r, call.ID)
		}
	case shard.PhaseExecute:
	case shard.PhaseDo, shard.PhaseUndo, shard.PhaseValidate:
		w.Fail("%s: %s of %s, which has no actions", r, call.Phase, call.ID)
	case shard.PhaseCommit:
		if !decided || !b.committed || !b.yes[call.Branch] {
			w.Fail("%s: commit of %s, which is not decided here (decision at %d, applied %d)", r, call.ID, b.decided, r.applied)
		}
		b.commitCalls++
	case shard.PhaseRollback:
		if (!decided || b.committed) && (b.revoked == 0 || b.revoked > r.applied) {
			w.Fail("%s: rollback of %s, which is not decided here (decision at %d, applied %d)", r, call.ID, b.decided, r.applied)
		}
	}
}

// served records a participant's response.
func (g *group) served(call *shard.Call, d *shard.CallDone) {
	if d.Response != shard.Indefinite {
		g.said[saying{call.ID, d.Response}] = true
	}
	if d.Reason == sessions.OlderTerm && call.Term < g.oracle.Term() {
		g.c.w.Hit(ZombieRefused)
	}
}

// messaged checks a message to another shard before it is sent.
func (g *group) messaged(r *replica, m *shard.Message) {
	w := g.c.w
	if int(m.From) != g.shard || int(m.To) == g.shard || int(m.To) >= len(g.c.groups) {
		w.Fail("%s: misrouted %s message from shard %d to %d", r, m.Kind, m.From, m.To)
	}
	st := r.sh.State()
	switch m.Kind {
	case shard.MessageGranted:
		if at, ok := g.claims[claim{m.ID, m.Request, m.Token}]; !ok || at > r.applied {
			w.Fail("%s: reported request %d of %s as granted without an applied grant", r, m.Request, m.ID)
		}
	case shard.MessageYieldRequest:
		if at, ok := g.wounds[m.ID]; !ok || at > r.applied {
			w.Fail("%s: requested that %s yield without an applied wound", r, m.ID)
		}
	case shard.MessageRelease:
		if b := g.books[m.ID]; b == nil || b.decided == 0 || b.decided > r.applied {
			if !st.Expired(m.ID) {
				w.Fail("%s: released the locks of %s, which is not decided here", r, m.ID)
			}
		}
	default:
	}
	if g.superseded(r) {
		g.c.w.Hit(ZombieMessaged)
	}
}

// heard records that a leader has received a message.
func (g *group) heard(r *replica, m *shard.Message) {
	if m.Kind == shard.MessageYieldRequest {
		g.gaveWay[m.ID] = true
		r.lead.asked[m.ID] = true
	}
}

// allAnswered checks that no request is left waiting at a replica that does not lead.
func (g *group) allAnswered(r *replica) {
	if len(r.waiting) > 0 && !r.sh.Leading() {
		g.c.w.Fail("%s: %d requests are pending at a non-leader", r, len(r.waiting))
	}
}

// fresh reports whether the leader that received the request has applied an entry that it proposed after
// the request arrived.
func (g *group) fresh(r *replica, q *request) bool {
	return q.lead != nil && q.lead == r.lead && r.lead.seen > q.ordinal
}

// told checks a response to a client.
func (g *group) told(r *replica, q *request, rep *shard.Reply) {
	w := g.c.w
	w.Mix(uint64(rep.Token))
	if g.superseded(r) && rep.Err == nil {
		g.c.w.Hit(ZombieTold)
	}
	if rep.Err != nil {
		g.c.w.Line("%s: reports %s for %s", r, rep.Err.Code, q.id)
		if b := g.books[q.id]; rep.Err.Code == reason.AlreadyCommitted && (b == nil || !b.committed || b.decided > r.applied) && !g.onePhase(b) {
			w.Fail("%s: reported %s as committed, which the log does not support", r, q.id)
		}
		if rep.Err.Code == reason.NotFound && !g.fresh(r, q) {
			w.Fail("%s: reported %s as not found without proposing an entry after the request", r, q.id)
		}
		return
	}
	if v := rep.Service; v != nil {
		g.c.w.Line("%s: reports service %s, generation %d, removed: %t", r, v.Service.Name, v.Service.Generation, v.Removed)
		return
	}
	if _, grows := q.ev.(*shard.Grow); grows && g.oracle.Grown() {
		return
	}
	if rep.View == nil {
		w.Fail("%s: empty reply", r)
	}
	t, b := &rep.View.Txn, g.books[rep.View.Txn.ID]
	g.c.w.Line("%s: reports %s for %s", r, t.Status, q.id)
	switch {
	case t.ID != q.id:
		w.Fail("%s: request for %s returned %s", r, q.id, t.ID)
	case b == nil:
		w.Fail("%s: reported %s for %s, which is not in the log", r, t.Status, t.ID)
	case !t.Status.Decided():
		if b.begun == 0 || b.begun > r.applied {
			w.Fail("%s: reported %s for %s before applying its BEGIN", r, t.Status, t.ID)
		}
		if !g.fresh(r, q) {
			w.Fail("%s: reported %s for %s without proposing an entry after the request", r, t.Status, t.ID)
		}
	case t.Abort == nil && g.onePhase(b):
	case b.decided == 0 || b.decided > r.applied || b.committed != (t.Abort == nil):
		w.Fail("%s: reported %s for %s, which the log does not support (decision at %d, applied %d)", r, t.Status, t.ID, b.decided, r.applied)
	}
}

// onePhase reports whether the participant of a one-phase transaction has committed. A client may learn
// this before the log records it, so the transaction is marked to check that the log agrees later.
func (g *group) onePhase(b *book) bool {
	if b == nil || !b.onePhase || !g.said[saying{b.id, shard.VoteYes}] || b.decided > 0 && !b.committed {
		return false
	}
	b.told = true
	return true
}
