package sqlagent

import (
	"context"
	"errors"
	"slices"

	"github.com/assent-tx/assent/internal/sdk/agentlink"
	"github.com/assent-tx/assent/participant"
)

const (
	// maxSavepoints bounds the savepoints of one group, whether their work is kept or undone. The group needs one more
	// savepoint to commit. The total stays below 64, the number of subtransactions at which PostgreSQL overflows the
	// snapshots of its standbys.
	maxSavepoints = 62
	// maxBlockedMembers bounds how often one group waits for a lock. After that many waits, the group's remaining calls
	// run alone.
	maxBlockedMembers = 3
	// maxRuns bounds how often one group runs a call. It allows for halving a full group down to single calls.
	maxRuns = 8
	// refusalStreak is the number of refusals in a row after which the next prepare is expected to be refused too.
	refusalStreak = 3
)

type groupScript = agentlink.Group[participant.Call, participant.Vote]

// groupRun is the progress of one group.
type groupRun struct {
	script   groupScript
	dialect  Dialect
	blocked  *blockedKeys
	finished []*member // their results hold if the group commits
	deferred []*member // they need a group of their own, because this one has too few savepoints left

	waits      int
	savepoints int
	refusals   int // see groups
}

// commit runs the members, and commits the work of the members that finish. spare must be an unused script.
func (r *groupRun) commit(ctx context.Context, tx GroupTx, members []*member, spare groupScript) error {
	members, err := r.lock(ctx, tx, members)
	if err != nil {
		return err
	}
	members = r.ready(members)
	if checking, can := tx.(CheckingTx); can && r.suitsOneRequest(members) {
		failure := r.commitAtOnce(ctx, checking, members, spare)
		if failure == nil {
			return nil
		}
		err = r.afterFailure(ctx, tx, members, maxRuns, failure)
	} else {
		err = r.tryAll(ctx, tx, members, maxRuns)
	}
	if err != nil {
		return err
	}
	return tx.Commit(ctx, r.script.Closing())
}

// suitsOneRequest reports whether the members are likely to succeed, and the agent need not see any of their results.
func (r *groupRun) suitsOneRequest(members []*member) bool {
	needsAgent := func(s Step) bool { return !s.Declared || s.NeedsRows || s.rehearsed }
	return len(members) > 0 && !slices.ContainsFunc(members, func(m *member) bool {
		return m.prepares() && r.refusals >= refusalStreak || slices.ContainsFunc(m.Steps, needsAgent)
	})
}

// commitAtOnce runs and commits all members in one request, or commits none of them. It needs a script other than
// r.script, because the members' yes votes stay in the script even if the request fails.
func (r *groupRun) commitAtOnce(ctx context.Context, tx CheckingTx, members []*member, script groupScript) error {
	rows, work := request(script, members, true)
	var yes participant.Vote
	for _, m := range members {
		if m.prepares() {
			yes = script.Accept(m.call, nil)
		}
	}
	r.savepoints++
	if err := tx.TryAndCommit(ctx, rows, work, script.Closing()); err != nil {
		return err
	}
	for _, m := range members {
		if m.prepares() {
			m.vote, r.refusals = yes, 0
		}
	}
	r.finished = members
	return nil
}

// request returns the arguments of Try.
func request(script groupScript, members []*member, merge bool) (rows []agentlink.Statement, work []*Work) {
	work = make([]*Work, len(members))
	calls := make([]agentlink.Member[participant.Call], len(members))
	for i, m := range members {
		m.Failed = false
		m.merges = merge && m.canMerge && !m.apart
		work[i] = &m.Work
		calls[i] = agentlink.Member[participant.Call]{Call: m.call, WasRefused: m.wasRefused}
	}
	return script.Rows(calls), work
}

// ready returns the candidates that can run now, and postpones the others.
func (r *groupRun) ready(candidates []*member) []*member {
	members := make([]*member, 0, len(candidates))
	for _, m := range candidates {
		if m.blockedOn != nil { // the call was found to be blocked before the transaction started over
			continue
		}
		m.postponed = r.blocked.find(m.keys) != nil || m.isSlow()
		if !m.postponed && r.waits < maxBlockedMembers {
			members = append(members, m)
		}
	}
	return members
}

// lock takes the candidates' key locks, and returns the candidates whose locks it got. It first requests all locks at
// once, so that the groups of two instances take turns instead of deadlocking. If that request takes too long, lock
// requests each call's locks separately, to find the calls that must wait alone.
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

// tryAll runs members in order, in as few requests as it can. runs is the most times that any one member may run.
func (r *groupRun) tryAll(ctx context.Context, tx GroupTx, members []*member, runs int) error {
	for len(members) > 0 {
		n := min(len(members), 1<<(runs-1)) // so that each call runs by itself in its last run
		// After a streak of refusals, as when an item is sold out, trying several prepares together would be wasted.
		// Prepares are tried one at a time until one of them votes yes.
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

// retry runs members again after their shared request has failed with err. If one member is known to have caused the
// error, retry runs the members before it, then that member by itself, and then the members after it. A refusal
// therefore costs a few round trips, whatever the size of the group. Otherwise retry splits the members in half.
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

// try runs members in one request. If the request fails, the work of all its members is undone, so no member sees the
// work of a member that has failed. A call is refused only after it has run by itself.
func (r *groupRun) try(ctx context.Context, tx GroupTx, candidates []*member, runs int) error {
	members := r.ready(candidates)
	if len(members) == 0 {
		return nil
	}
	savepoints := 1
	for _, m := range members {
		savepoints += m.rehearsals()
	}
	if r.savepoints+savepoints > maxSavepoints {
		r.deferred = append(r.deferred, members...)
		return nil
	}
	r.savepoints += savepoints
	// A single call is not merged, because only a call's own statements can refuse it.
	rows, work := request(r.script, members, len(members) > 1)
	err := tx.Try(ctx, rows, work)
	if err == nil {
		for _, m := range members {
			if !m.prepares() {
				continue
			}
			results, no := m.plan.voteResults(r.dialect, m.Steps, m.Results)
			if no != nil { // only the whole group can still be undone; the call gets this vote when it runs alone
				return no
			}
			m.vote, r.refusals = r.script.Accept(m.call, results), 0
		}
		r.finished = append(r.finished, members...)
		return nil
	}
	if len(members) > 1 || errors.Is(err, ErrGroupLost) || errors.Is(err, ErrBlocked) {
		return r.afterFailure(ctx, tx, members, runs, err)
	}
	if no, isVote := errors.AsType[*voteError](err); isVote && members[0].prepares() {
		m := members[0]
		m.vote, m.refusal = r.script.Refuse(m.call, no), no
		r.finished = append(r.finished, m)
		r.refusals++
	}
	return nil
}

// afterFailure handles a failed request whose error does not count as a vote.
func (r *groupRun) afterFailure(ctx context.Context, tx GroupTx, members []*member, runs int, err error) error {
	merged, inMerged := errors.AsType[*mergedError](err)
	switch m := members[0]; {
	case errors.Is(err, ErrGroupLost):
		return err
	case len(members) > 1, !errors.Is(err, ErrBlocked), inMerged && len(merged.rows) > 1:
		return r.retry(ctx, tx, members, runs-1, err)
	default:
		r.waits++
		keys := m.keysOf(err)
		m.blockedOn, m.heldUp = r.blocked.block(keys), true
		for _, in := range m.plan {
			in.definition.pace.heldUp(keys)
		}
		return nil
	}
}

// keysOf returns the keys that the statement which failed with err probably uses.
func (m *member) keysOf(err error) (keys []string) {
	if merged, is := errors.AsType[*mergedError](err); is {
		p := merged.rows[0].parts[0]
		return p.in.keys(p.mergeable.Key)
	}
	var at *StatementError
	if !errors.As(err, &at) { // the call waited for its outcome row
		return nil
	}
	for _, step := range m.Steps {
		if step.Index == at.Operation && at.Statement < len(step.source) {
			keys = append(keys, m.plan[step.Index].keys(step.source[at.Statement].Params)...)
		}
	}
	return keys
}
