package sqlagent

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/assent-tx/assent/internal/protocol/wire"
	"github.com/assent-tx/assent/participant"
)

func TestOnlyBusyAgentDelaysDecisionsWithoutSQL(t *testing.T) {
	const prepareAfter = 3 * time.Millisecond
	for name, c := range map[string]struct {
		open, lastSize, statements int
		mode                       wire.LockMode
		age                        time.Duration
		prepare                    bool
		want                       time.Duration
	}{
		"it rides with a prepare": {20, 2, 0, wire.Commute, time.Second, true, prepareAfter},
		"no other call arrives":   {20, 2, 0, wire.Commute, time.Second, false, maxRideWait},
		"its branch is young":     {20, 2, 0, wire.Commute, 4 * time.Millisecond, false, time.Millisecond},
		"few branches are open":   {2, 2, 0, wire.Commute, time.Second, false, 0},
		"calls arrive one by one": {20, 1, 0, wire.Commute, time.Second, false, 0},
		"it has SQL":              {20, 2, 1, wire.Commute, time.Second, false, 0},
		"its key is exclusive":    {20, 2, 0, wire.Exclusive, time.Second, false, 0},
	} {
		synctest.Test(t, func(t *testing.T) {
			q, began := newGroupQueue(), time.Now()
			q.rides.openBranches = func() int { return c.open }
			q.rides.noteGroup(c.lastSize)
			q.add(&member{
				call: &participant.Call{Phase: participant.PhaseCommit}, votedAt: began.Add(-c.age),
				plan: plan{{template: &template{Declaration: wire.Declaration{Locks: []wire.DeclaredLock{{Key: "a", Mode: c.mode}}}}}},
				Work: Work{Steps: []Step{{Operation: &Operation{Statements: make([]Statement, c.statements)}}}},
			})
			want := 1
			if c.prepare {
				want++
				time.AfterFunc(prepareAfter, func() { q.add(&member{call: &participant.Call{Phase: participant.PhasePrepare}}) })
			}
			if got := len(q.take(t.Context())); got != want || time.Since(began) != c.want {
				t.Errorf("%s: a group of %d started after %v, want %d after %v", name, got, time.Since(began), want, c.want)
			}
		})
	}
}
