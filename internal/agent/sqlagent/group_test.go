package sqlagent

import (
	"context"
	"encoding/json"
	"errors"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/assent-tx/assent/internal/protocol/wire"
	"github.com/assent-tx/assent/internal/sdk/agentlink"
	"github.com/assent-tx/assent/participant"
)

// fakeGroup is a group's transaction and its script. It fails a request that has one of the failing calls.
type fakeGroup struct {
	GroupTx
	agentlink.Group[participant.Call, participant.Vote]
	err      error
	rehearse bool // each call has a rehearsal
	marks    bool // Try sets Failed on the call that has failed
	failing  map[*Work]bool
	runs     map[*Work]int
	kept     []*Work
	sets     int // the number of savepoints that the current group has set
	requests int
}

func (f *fakeGroup) Try(_ context.Context, _ []agentlink.Statement, work []*Work) error {
	f.requests++
	f.sets++
	for _, w := range work {
		f.sets += (&member{Work: *w}).rehearsals()
		f.runs[w]++
	}
	if i := slices.IndexFunc(work, func(w *Work) bool { return f.failing[w] }); i >= 0 {
		work[i].Failed = f.marks
		return f.err
	}
	f.kept = append(f.kept, work...)
	return nil
}

func (*fakeGroup) Rows([]agentlink.Member[participant.Call]) []agentlink.Statement { return nil }

func (*fakeGroup) Accept(*participant.Call, []json.RawMessage) participant.Vote {
	return participant.Vote{Vote: "yes"}
}

func (*fakeGroup) Refuse(*participant.Call, error) participant.Vote {
	return participant.Vote{Vote: "no"}
}

// run runs a full group of prepares after a number of refusals in a row. It checks what must hold whichever calls fail.
func (f *fakeGroup) run(t *testing.T, refusals int, fails func(i int) bool) {
	t.Helper()
	f.failing, f.runs = map[*Work]bool{}, map[*Work]int{}
	var members []*member
	var want []*Work
	for i := range maxGroupCalls {
		m := &member{call: &participant.Call{Phase: participant.PhasePrepare}, Work: Work{Steps: []Step{{Operation: &Operation{}}}, Results: []Result{{}}}}
		if f.rehearse {
			m.Steps = append(rehearse(m.Steps), m.Steps...)
			m.Results = make([]Result, len(m.Steps))
		}
		members = append(members, m)
		f.failing[&m.Work] = fails(i)
		if !f.failing[&m.Work] {
			want = append(want, &m.Work)
		}
	}
	queue := newGroupQueue()
	queue.add(members...)
	for queue.length() > 0 {
		for next := queue.take(t.Context()); len(next) > 0; {
			r := groupRun{script: f, blocked: &blockedKeys{}, refusals: refusals}
			f.sets = 0
			clear(f.runs)
			if err := r.tryAll(t.Context(), f, next, maxRuns); err != nil {
				t.Fatal(err)
			}
			if f.sets > 62 || len(r.deferred) == len(next) {
				t.Fatalf("a group set %d savepoints, and deferred %d of %d calls", f.sets, len(r.deferred), len(next))
			}
			for _, runs := range f.runs {
				if runs > maxRuns {
					t.Fatalf("a call ran %d times", runs)
				}
			}
			next, refusals = r.deferred, r.refusals
		}
	}
	if f.rehearse { // a later call with fewer savepoints may overtake a deferred one
		position := func(w *Work) int { return slices.Index(want, w) }
		slices.SortFunc(f.kept, func(a, b *Work) int { return position(a) - position(b) })
	}
	if !slices.Equal(f.kept, want) {
		t.Error("the groups did not keep the work of exactly the other calls, in order")
	}
	for i, m := range members {
		vote := "yes"
		if f.failing[&m.Work] {
			vote = "" // it runs alone
			if no := (*voteError)(nil); errors.As(f.err, &no) {
				vote = "no"
			}
		}
		if m.vote.Vote != vote {
			t.Fatalf("call %d has the vote %q, want %q", i, m.vote.Vote, vote)
		}
	}
}

func TestRequestsOfGroup(t *testing.T) {
	at := func(positions ...int) func(int) bool {
		return func(i int) bool { return slices.Contains(positions, i) }
	}
	all, no := func(int) bool { return true }, No(ClassStatement, "declined")
	for name, c := range map[string]struct {
		group    fakeGroup
		refusals int
		fails    func(int) bool
		want     int
	}{
		"no refusal":              {fakeGroup{}, 0, at(), 1},
		"after a refusal":         {fakeGroup{}, 1, at(), 1},
		"one refusal":             {fakeGroup{err: no, marks: true}, 0, at(20), 4},
		"three refusals":          {fakeGroup{err: no, marks: true}, 0, at(10, 35, 50), 10},
		"an unidentified refusal": {fakeGroup{err: no}, 0, at(20), 13},
		"sold out":                {fakeGroup{err: no, marks: true}, 0, all, maxGroupCalls + refusalStreak},
		"still sold out":          {fakeGroup{err: no, marks: true}, refusalStreak, all, maxGroupCalls},
		"no longer sold out":      {fakeGroup{}, refusalStreak, at(), 2},
		"a locked row":            {fakeGroup{err: ErrBlocked}, 0, at(20), 1 + maxGroupCalls},
		"a duplicate":             {fakeGroup{err: ErrRowState}, 0, at(20), 13},
	} {
		t.Run(name, func(t *testing.T) {
			c.group.run(t, c.refusals, c.fails)
			if c.group.requests != c.want {
				t.Errorf("%d requests, want %d", c.group.requests, c.want)
			}
		})
	}
}

func TestGroupBoundsRunsAndSavepoints(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	for percent := range 100 {
		for _, marks := range []bool{false, true} {
			f := fakeGroup{err: No(ClassStatement, "declined"), marks: marks, rehearse: percent%2 == 0}
			f.run(t, 0, func(int) bool { return random.IntN(100) < percent })
		}
	}
}

// A group of large carts would keep its rows locked for seconds, and seem blocked to the engine.
func TestGroupBoundsItsStatements(t *testing.T) {
	for statements, want := range map[int]int{1: 60, 10: 60, 90: 6, 1000: 1} {
		queue := newGroupQueue()
		for range 100 {
			steps := []Step{{Operation: &Operation{Statements: make([]Statement, statements)}}}
			queue.add(&member{call: &participant.Call{Phase: participant.PhasePrepare}, plan: plan{{}}, Work: Work{Steps: steps}})
		}
		if got := len(queue.take(t.Context())); got != want {
			t.Errorf("a group has %d calls of %d statements, want %d", got, statements, want)
		}
	}
}

func TestOnlyCallsWithStatementsTakeKeyLocks(t *testing.T) {
	take := &template{definition: &definition{Cancel: make([]templateStatement, 1)}}
	p := plan{{template: take, locks: []wire.DeclaredLock{{Key: "account/1", Mode: wire.Commute}}}}
	for phase, want := range map[participant.Phase]int{participant.PhaseCommit: 0, participant.PhaseRollback: 1} {
		m := &member{plan: p, Work: Work{Steps: p.endSteps(phase)}}
		m.setKeys()
		if len(m.locks) != want {
			t.Errorf("its %s takes %d key locks, want %d", phase, len(m.locks), want)
		}
	}
}
