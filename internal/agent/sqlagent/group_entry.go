package sqlagent

import (
	"context"
	"sync/atomic"

	"github.com/assent-tx/assent/internal/sdk/agentlink"
	"github.com/assent-tx/assent/participant"
)

// Most calls enter the queue of the groups directly, without the goroutine and the timers of participant.Carry. The
// calls of a batch enter together, and their group responds to them. A call falls back to the ordinary path through
// Carry if it would have to wait for anything but its group, or if its group does not commit it.

// maxDirectQueue is the queue length at which single calls stop entering the queue directly. It is needed because such
// calls stay queued after their callers have given up. Carry has its own limit.
const maxDirectQueue = 4 * maxGroupCalls

// Batched is a prepare or a decision from a batch.
type Batched = agentlink.Batched[participant.Call, participant.Vote]

// ServeBatch implements agentlink.BatchServer.
func (r *Reservations) ServeBatch(ctx context.Context, calls []Batched) {
	members := make([]*member, 0, len(calls))
	for _, b := range calls {
		m := r.memberFor(ctx, b.Call())
		release, taken := r.takeTurn(m)
		if !taken {
			go b.Serve(ctx)
			continue
		}
		m.leave = func() {
			if release(); m.done {
				b.Respond(m.vote)
			} else {
				go r.afterGroup(ctx, m, b.Serve)
			}
		}
		members = append(members, m)
	}
	if len(members) > 0 {
		r.groups.queue.add(members...)
	}
}

// runDirectly runs a single call in a group, or else calls ordinary. m may be nil. If runDirectly returns nil without
// having called ordinary, a group has committed m.
func (r *Reservations) runDirectly(ctx context.Context, m *member, ordinary func(context.Context) error) (err error) {
	if m == nil || ctx.Value(groupExitKey{}) != nil || ctx.Err() != nil || r.groups.queue.length() >= maxDirectQueue {
		return ordinary(ctx)
	}
	release, taken := r.takeTurn(m)
	if !taken {
		return ordinary(ctx)
	}
	left := make(chan struct{})
	m.leave = func() {
		release()
		close(left)
	}
	r.groups.queue.add(m)
	select {
	case <-left:
	case <-ctx.Done():
		go func() {
			<-left
			r.afterGroup(ctx, m, func(context.Context) {}) // the call's next attempt will do the work
		}()
		return ctx.Err()
	}
	if !m.done {
		r.afterGroup(ctx, m, func(ctx context.Context) { err = ordinary(ctx) })
	}
	return err
}

// memberFor returns the member for a call of a reservation, or nil if building it could block.
func (r *Reservations) memberFor(ctx context.Context, c *participant.Call) *member {
	if c.Phase != participant.PhasePrepare {
		return r.decision(c)
	}
	if r.catalog == nil || c.Executed > 0 {
		return nil
	}
	p, unfit := r.catalog.plan(context.WithValue(ctx, noWaitKey{}, true), c.Transaction, c.Operations)
	if p == nil || unfit != nil || !r.hasStored(p) || !c.OnePhase && !r.setKnownPolicies(p) {
		return nil
	}
	steps := p.prepareSteps(c.OnePhase, r.engine.MayDefer())
	return &member{call: r.link.SDK.AsReservation(c, p.record(), nil), plan: p, Work: Work{Steps: steps}}
}

// noWaitKey marks a context in which the catalog must not call the coordinator or the database.
type noWaitKey struct{}

// takeTurn makes m the one call of its branch that may run, provided that m can be queued at once. m may be nil. The
// caller must call release when m leaves its group.
func (r *Reservations) takeTurn(m *member) (release func(), taken bool) {
	if m == nil || m.plan.bytes() > maxMemberBytes || m.isSlow() {
		return nil, false
	}
	if m.setKeys(); r.groups.blocked.find(m.keys) != nil {
		return nil, false
	}
	endTurn, taken := r.link.SDK.TakeTurn(m.call)
	if !taken {
		return nil, false
	}
	// Check only now whether the branch is in r.open. Before this call had the turn, another call could have changed that.
	if _, open := r.open.get(m.call); open == m.prepares() {
		endTurn()
		return nil, false
	}
	return func() {
		defer endTurn()
		if m.done && m.prepares() {
			r.noteVote(m)
		} else if m.done {
			r.open.remove(m.call)
		}
	}, true
}

// afterGroup calls ordinary for a call that its group has not committed.
func (r *Reservations) afterGroup(ctx context.Context, m *member, ordinary func(context.Context)) {
	exit := &groupExit{postponed: m.postponed, heldUp: m.heldUp, irreversible: m.irreversible}
	exit.blockedOn.Store(m.blockedOn)
	defer func() {
		if unused := exit.blockedOn.Swap(nil); unused != nil {
			r.groups.blocked.unblock(unused)
		}
	}()
	ordinary(context.WithValue(ctx, groupExitKey{}, exit))
}

// groupExit is why a call has left its group.
type groupExit struct {
	postponed    bool
	heldUp       bool
	irreversible bool
	blockedOn    atomic.Pointer[blockage] // whichever goroutine swaps the blockage out must unblock it
}

type groupExitKey struct{}

// resume restores the state with which the call has left an earlier group, if any. It reports whether the call
// must now run alone.
func (m *member) resume(ctx context.Context) bool {
	exit, left := ctx.Value(groupExitKey{}).(*groupExit)
	if left {
		m.heldUp, m.irreversible, m.blockedOn = exit.heldUp, exit.irreversible, exit.blockedOn.Swap(nil)
	}
	return left && !exit.postponed
}
