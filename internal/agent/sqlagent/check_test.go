package sqlagent

import (
	"context"
	"errors"
	"maps"
	"strings"
	"testing"

	"github.com/assent-tx/assent/participant"
)

// preparedCount is a database with that many prepared branches.
type preparedCount struct {
	participant.Resource
	n int
}

func (p preparedCount) InDoubt(context.Context, string, uint32, int) ([]participant.InDoubt, error) {
	return make([]participant.InDoubt, p.n), nil
}

func TestStartupCheckIsSkippedWithPreparedBranches(t *testing.T) {
	rejected := errors.New("no such table")
	for _, tt := range []struct {
		prepared       int
		result, want   error
		checks, passed bool
	}{
		{checks: true, passed: true},
		{result: rejected, want: rejected, checks: true},
		{result: ErrUnchecked, checks: true},
		{prepared: 1, result: rejected},
	} {
		c, checked := newTestCatalog(t, oldFile, false), false
		c.check = func(context.Context, *Statement) error {
			checked = true
			return tt.result
		}
		if passed, err := c.checkAtStart(t.Context(), preparedCount{n: tt.prepared}); passed != tt.passed || checked != tt.checks || !errors.Is(err, tt.want) {
			t.Errorf("%+v: passed = %t, checked = %t, err = %v", tt, passed, checked, err)
		}
	}
}

func TestRejectedStatementDisablesItsOperation(t *testing.T) {
	const text = "operations:\n  good: {statements: [{sql: GOOD}]}\n  bad: {statements: [{sql: BAD}]}\n"
	c, sweeps := newTestCatalog(t, text, false), 0
	c.requestSweep = func(context.Context) { sweeps++ }
	remaining := maps.Clone(c.versions.Load().current)
	round := func(result error, want string, wantSweeps int) {
		t.Helper()
		c.check = func(_ context.Context, s *Statement) error {
			if s.SQL == "BAD" {
				return result
			}
			return nil
		}
		c.checkRemaining(t.Context(), remaining)
		c.expect(`{"op":"good"}`, "GOOD")
		c.expect(`{"op":"bad"}`, want)
		if disabled := c.disabledOperations(); sweeps != wantSweeps || strings.HasPrefix(disabled["bad"], "line 3: ") != strings.HasPrefix(want, "no: ") {
			t.Errorf("after %v: %d sweeps, want %d; disabled: %q", result, sweeps, wantSweeps, disabled)
		}
	}
	rejected := errors.New("no such table")
	round(ErrUnchecked, "BAD", 0)
	round(rejected, "no: bad is disabled", 1)
	round(ErrUnchecked, "no: bad is disabled", 1)
	round(nil, "BAD", 2)
	if len(remaining) != 0 {
		t.Errorf("%d operations are still checked", len(remaining))
	}

	remaining = maps.Clone(c.versions.Load().current)
	round(rejected, "no: bad is disabled", 3)
	c.write(strings.Replace(text, "BAD", "FIXED", 1), 2)
	round(rejected, "FIXED", 3)
}
