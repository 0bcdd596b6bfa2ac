package sqlagent

import (
	"context"
	"errors"
	"log/slog"
	"runtime"
	"slices"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/assent-tx/assent/internal/sdk/agentlink"
	"github.com/assent-tx/assent/participant"
)

const (
	// maxGroupCalls stays below the 64 subtransactions that PostgreSQL tracks in shared memory.
	maxGroupCalls = 60
	// idleYields is how often in a row a group yields without getting another call, before it starts.
	idleYields = 2
	// maxMemberBytes bounds the size of a group. A larger branch runs alone.
	maxMemberBytes = 32 << 10
	// maxBlockedMembers bounds how often one group waits for a lock. Its remaining calls then run alone.
	maxBlockedMembers = 3
	// maxRuns bounds how often one group runs a call. It allows for halving a full group down to single calls.
	maxRuns = 8
	// refusalStreak is the number of refusals in a row after which the next prepare is expected to be refused too.
	refusalStreak = 3
	// groupTimeout detects a dead connection.
	groupTimeout = 5 * time.Second

	// GroupIdleLimit is when the server should end the group of a frozen agent, which holds the rows of many branches.
	GroupIdleLimit = 3 * time.Second
)

// GroupTx is a local transaction at read committed that runs the work of several calls.
type GroupTx interface {
	// Lock takes key locks until the transaction ends. The error wraps ErrBlocked if they were not granted soon. After
	// any other error, the transaction cannot continue. It may also leave the locks to the next request, which then
	// runs nothing without them.
	Lock(ctx context.Context, locks KeyLocks) error
	// Try runs the statements for the outcome rows and then the work, in as few round trips as it can, and sets the work's
	// results. The error is ErrRowState unless those statements change one row for each Work. Nothing that one changes in
	// the session may reach the next. After an error it undoes all of this work, but not that of earlier calls of Try.
	// It marks the Work that has failed, if it can tell.
	//
	// For a single Work, the error wraps ErrBlocked if it would have had to wait, and is from No if the statements refuse
	// the branch as they would alone.
	Try(ctx context.Context, rows []agentlink.Statement, work []*Work) error
	// Commit runs the statements, and commits if all of them succeed.
	Commit(ctx context.Context, closing []agentlink.Statement) error
}

// Errors of GroupTx.
var (
	ErrBlocked   = errors.New("the work is waiting for a lock, or is slow")
	ErrGroupLost = errors.New("the group's transaction cannot continue")
	ErrRowState  = errors.New("the branch's row is not in the expected state")
)

// Work is what one call does in a group.
type Work struct {
	Steps   []Step
	Results []Result // of each step
	Failed  bool     // it probably caused the error of Try; this only guides what is tried next
}

// member is a call on its way through a group. The group owns it from when it is queued until left is closed.
type member struct {
	Work
	call       *participant.Call
	plan       plan
	wasRefused bool // it is the decision of a branch that voted no
	keys       []string
	locks      KeyLocks
	left       chan struct{}

	done      bool // the group has committed it
	vote      participant.Vote
	refusal   error
	blockedOn *blockage // it must wait alone for these keys
	heldUp    bool      // it has made a group wait
	postponed bool      // another call waits for one of its keys, or its operation is slow
}

func (m *member) prepares() bool { return m.call.Phase == participant.PhasePrepare }

// groups runs the calls that are waiting in one local transaction, so that they share its round trips, its row locks
// and its sync. It never waits to fill a group: the next one forms while this one runs.
type groups struct {
	sdk     agentlink.SDK[participant.Call, participant.Vote]
	engine  Engine
	log     *slog.Logger
	metrics groupMetrics
	blocked blockedKeys

	queue   chan *member // unbuffered, so that a call can give up until a group has taken it
	stopped <-chan struct{}
	stop    context.CancelFunc
	running sync.WaitGroup

	refusals int // prepares that were refused since one was last accepted
}

type groupMetrics struct{ groups, grouped, alone prometheus.Counter }

func newGroupMetrics() groupMetrics {
	counter := func(name, help string) prometheus.Counter {
		return prometheus.NewCounter(prometheus.CounterOpts{Name: name, Help: help})
	}
	return groupMetrics{
		counter("assent_agent_groups_total", "Local transactions that committed a group of reservations' calls."),
		counter("assent_agent_grouped_calls_total", "Calls that those groups committed."),
		counter("assent_agent_group_fallbacks_total", "Calls that left a group to run alone, for example because of a locked row."),
	}
}

func startGroups(sdk agentlink.SDK[participant.Call, participant.Vote], engine Engine, catalog *Catalog) *groups {
	ctx, stop := context.WithCancel(context.Background())
	g := &groups{sdk: sdk, engine: engine, log: catalog.log, metrics: catalog.groupMetrics, queue: make(chan *member), stopped: ctx.Done(), stop: stop}
	g.running.Go(func() {
		for {
			select {
			case first := <-g.queue:
				g.commit(ctx, g.withWaiting(first))
			case <-ctx.Done():
				return
			}
		}
	})
	return g
}

func (g *groups) close() {
	g.stop()
	g.running.Wait()
}

// run runs a call in a group, or else calls alone. The caller must hold the branch's turn, so a group never has two
// calls of one branch.
func (g *groups) run(ctx context.Context, m *member, alone func(context.Context) error) error {
	if m.plan.bytes() > maxMemberBytes || !g.sdk.CanGroup(ctx, m.call) {
		return alone(ctx)
	}
	if !m.wasRefused {
		m.keys = m.plan.keys()
		m.locks = m.plan.keyLocks()
	}
	for first := true; first || m.postponed; first = false {
		if err := g.blocked.await(ctx, m.keys); err != nil {
			return err
		}
		if m.isSlow() {
			m.blockedOn = g.blocked.block(m.keys)
			m.postponed = m.blockedOn == nil
			continue
		}
		m.left, m.postponed = make(chan struct{}), false
		// The wait ignores ctx. If a rollback has canceled it, reserving and canceling in groups costs less than a tombstone alone.
		select {
		case g.queue <- m:
			<-m.left
		case <-g.stopped:
		case <-time.After(groupTimeout):
		}
	}
	if m.done {
		return nil
	}
	if m.blockedOn != nil {
		defer g.blocked.unblock(m.blockedOn)
	}
	g.metrics.alone.Inc()
	if m.heldUp && len(m.plan) > 1 && len(m.locks) > 0 {
		ctx = withRowWait(ctx)
	}
	began := time.Now()
	err := alone(ctx)
	if m.prepares() {
		for _, in := range m.plan {
			in.definition.pace.ranAlone(time.Since(began), m.heldUp && m.vote.Vote == "yes")
		}
	}
	return err
}

// withWaiting returns first and the calls behind it. Calls arrive in batches, so it yields to those that are about to
// be queued. Unlike a timer, that adds no delay to a single call.
func (g *groups) withWaiting(first *member) []*member {
	members := []*member{first}
	for yields := 0; len(members) < maxGroupCalls && yields <= idleYields; {
		select {
		case m := <-g.queue:
			members, yields = append(members, m), 0
		default:
			yields++
			runtime.Gosched()
		}
	}
	return members
}

// commit runs one group.
func (g *groups) commit(ctx context.Context, members []*member) {
	ctx, cancel := context.WithTimeout(ctx, groupTimeout)
	defer cancel()
	// All instances lock rows in the order of their keys, which makes deadlocks rare.
	slices.SortStableFunc(members, func(a, b *member) int { return slices.CompareFunc(a.keys, b.keys, compareKeys) })
	var run groupRun
	err := g.engine.RunGroup(ctx, func(tx GroupTx) error {
		run = groupRun{script: g.sdk.NewGroup(), blocked: &g.blocked, refusals: g.refusals}
		rest, err := run.lock(ctx, tx, members)
		if err != nil {
			return err
		}
		if err := run.tryAll(ctx, tx, rest, maxRuns); err != nil {
			return err
		}
		return tx.Commit(ctx, run.script.Closing())
	})
	if err != nil {
		g.log.Debug("a group has failed; its calls run alone", "calls", len(members), "error", err)
	} else {
		g.metrics.groups.Inc()
		g.metrics.grouped.Add(float64(len(run.finished)))
		for _, m := range run.finished {
			m.done = true
		}
	}
	g.refusals = run.refusals
	for _, m := range members {
		close(m.left)
	}
}

// groupRun is the progress of one group.
type groupRun struct {
	script   agentlink.Group[participant.Call, participant.Vote]
	blocked  *blockedKeys
	finished []*member // their results hold if the group commits
	waits    int
	refusals int // see groups
}

// ready returns the candidates that can run now, and postpones the others.
func (r *groupRun) ready(candidates []*member) []*member {
	members := make([]*member, 0, len(candidates))
	for _, m := range candidates {
		m.postponed = r.blocked.find(m.keys) != nil || m.isSlow()
		if !m.postponed && r.waits < maxBlockedMembers {
			members = append(members, m)
		}
	}
	return members
}

// lock returns the candidates whose key locks it has taken. It asks for all at once, so that the groups of two instances
// take turns instead of deadlocking. If that takes too long, it finds the calls that must wait alone.
func (r *groupRun) lock(ctx context.Context, tx GroupTx, candidates []*member) (locked []*member, err error) {
	members := r.ready(candidates)
	var locks KeyLocks
	for _, m := range members {
		locks = append(locks, m.locks...)
	}
	if len(locks) == 0 {
		return members, nil
	}
	if err := tx.Lock(ctx, locks.sorted()); !errors.Is(err, ErrBlocked) {
		return members, err
	}
	if len(members) == 1 {
		r.waits++
		members[0].blockedOn = r.blocked.block(members[0].keys)
		return nil, nil
	}
	for i := range members {
		one, err := r.lock(ctx, tx, members[i:i+1])
		if err != nil {
			return nil, err
		}
		locked = append(locked, one...)
	}
	return locked, nil
}

// tryAll runs members in order, in as few requests as it can, and none more often than runs.
func (r *groupRun) tryAll(ctx context.Context, tx GroupTx, members []*member, runs int) error {
	for len(members) > 0 {
		n := min(len(members), 1<<(runs-1)) // so that a call has its last run to itself
		// If an item is sold out, for example, trying prepares together is wasted. The first yes ends this.
		if next := slices.IndexFunc(members[:n], (*member).prepares); r.refusals >= refusalStreak && next >= 0 {
			n = max(next, 1)
		}
		if err := r.try(ctx, tx, members[:n], runs); err != nil {
			return err
		}
		members = members[n:]
	}
	return nil
}

// retry runs members again that have failed together with err. The one that has failed runs by itself, between the
// others, so that a refusal costs a few round trips whatever the size of its group.
func (r *groupRun) retry(ctx context.Context, tx GroupTx, members []*member, runs int, err error) error {
	if errors.Is(err, ErrBlocked) { // every part with the blocked call would wait again
		return r.tryAll(ctx, tx, members, 1)
	}
	half := len(members) / 2
	parts := [][]*member{members[:half], members[half:]}
	if i := slices.IndexFunc(members, func(m *member) bool { return m.Failed }); i >= 0 {
		parts = [][]*member{members[:i], members[i : i+1], members[i+1:]}
	}
	for _, part := range parts {
		if err := r.tryAll(ctx, tx, part, runs); err != nil {
			return err
		}
	}
	return nil
}

// try runs members together. If that fails, all their work is undone, so none sees the work of one that has failed.
// Only a call that has run by itself is refused.
func (r *groupRun) try(ctx context.Context, tx GroupTx, candidates []*member, runs int) error {
	members := r.ready(candidates)
	if len(members) == 0 {
		return nil
	}
	work := make([]*Work, len(members))
	calls := make([]agentlink.Member[participant.Call], len(members))
	for i, m := range members {
		m.Failed = false
		work[i] = &m.Work
		calls[i] = agentlink.Member[participant.Call]{Call: m.call, WasRefused: m.wasRefused}
	}
	var no *voteError
	switch m, err := members[0], tx.Try(ctx, r.script.Rows(calls), work); {
	case err == nil:
		for _, m := range members {
			if m.prepares() {
				m.vote = r.script.Accept(m.call, m.plan.voteResults(m.Steps, m.Results))
				r.refusals = 0
			}
		}
		r.finished = append(r.finished, members...)
	case errors.Is(err, ErrGroupLost):
		return err
	case len(members) > 1:
		return r.retry(ctx, tx, members, runs-1, err)
	case errors.Is(err, ErrBlocked):
		r.waits++
		keys := m.keysOf(err)
		m.blockedOn, m.heldUp = r.blocked.block(keys), true
		for _, in := range m.plan {
			in.definition.pace.heldUp(keys)
		}
	case errors.As(err, &no) && m.prepares():
		m.vote, m.refusal = r.script.Refuse(m.call, no), no
		r.finished = append(r.finished, m)
		r.refusals++
	}
	return nil
}

// keysOf returns the keys that the statement which failed with err probably uses.
func (m *member) keysOf(err error) (keys []string) {
	var at *StatementError
	if !errors.As(err, &at) { // it waited for its outcome row
		return nil
	}
	for _, step := range m.Steps {
		if step.Index == at.Operation && at.Statement < len(step.source) {
			keys = append(keys, m.plan[step.Index].keys(step.source[at.Statement].Params)...)
		}
	}
	return keys
}
