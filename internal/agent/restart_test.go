package agent

import (
	"context"
	"errors"
	"log/slog"
	"testing"

	"github.com/assent-tx/assent/internal/test/support/bubble"
)

type checkedBackend struct {
	Backend
	check func() error
}

func (b checkedBackend) CheckRestart(context.Context) error { return b.check() }

func TestOnlyADefiniteErrorFailsTheRestartCheck(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		rejected, thawed := errors.New("the login is disabled"), make(chan struct{})
		defer close(thawed)
		for name, tc := range map[string]struct {
			check func() error
			down  bool
			want  error
		}{
			"accepted":     {check: func() error { return nil }},
			"rejected":     {check: func() error { return rejected }, want: rejected},
			"already down": {check: func() error { return rejected }, down: true},
			"unreachable":  {check: func() error { return &UnreachableError{Err: rejected} }},
			"frozen":       {check: func() error { <-thawed; return rejected }},
		} {
			a := &Agent{backend: checkedBackend{check: tc.check}, log: slog.New(slog.DiscardHandler)}
			a.registered.Store(!tc.down)
			v := NewSupervisor(&Settings{Service: "bank"})
			v.setServer(&Server{Agent: a})
			if err := v.CheckRestart(t.Context()); !errors.Is(err, tc.want) {
				t.Errorf("%s: got %v, want %v", name, err, tc.want)
			}
		}
	})
}

// Otherwise a growth could report that the agents are back before they have begun to start.
func TestAgentIsDownBeforeItRuns(t *testing.T) {
	if outage, down := NewSupervisor(&Settings{Service: "bank"}).Outage(); !down || outage.Since.IsZero() {
		t.Errorf("got %+v, %t; want an outage that has just begun", outage, down)
	}
}
