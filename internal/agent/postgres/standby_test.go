//go:build integration

package postgres

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/assent-tx/assent/internal/test/support/pgtest"
	"github.com/assent-tx/assent/internal/test/support/testkit"
	"github.com/assent-tx/assent/participant"
)

// A yes vote or a commit is reported only once the synchronous standby has it, regardless of
// the settings of the role, the database, the DSN and the statement, and even if
// the wait is canceled.
func TestVotesAndCommitsWaitForSynchronousStandby(t *testing.T) {
	b := &fixture{Cluster: pgtest.Start(t)}
	s := b.Standby(t)
	admin := open(t, b.DSN("postgres"))
	if err := b.WaitFor(t.Context(), "standby"); err != nil {
		t.Fatal(err)
	}
	mustExec(t, admin, `CREATE ROLE hasty SUPERUSER LOGIN`)
	mustExec(t, admin, `ALTER ROLE hasty SET synchronous_commit = local`)
	mustExec(t, admin, `ALTER ROLE hasty SET client_min_messages = error`)

	type target struct {
		a         *database
		statement string
		onePhase  bool
		old       string // a branch that is prepared already
	}
	targets := map[string]*target{}
	for name, c := range map[string]struct {
		dsn       func(string) string
		statement string
		onePhase  bool
	}{
		"plain":        {statement: `UPDATE account SET balance = 7 WHERE id = $1`},
		"one phase":    {statement: `UPDATE account SET balance = 7 WHERE id = $1`, onePhase: true},
		"step by step": {statement: `UPDATE account SET balance = 7 WHERE id = $1 RETURNING balance`},
		"role":         {statement: `UPDATE account SET balance = 7 WHERE id = $1`, dsn: func(dsn string) string { return strings.Replace(dsn, "postgres@", "hasty@", 1) }},
		"DSN": {statement: `UPDATE account SET balance = 7 WHERE id = $1`, dsn: func(dsn string) string {
			return dsn + "&options=-c%20synchronous_commit%3Dlocal%20-c%20client_min_messages%3Derror"
		}},
		"statement":            {statement: `UPDATE account SET note = set_config('synchronous_commit', 'off', true) || set_config('client_min_messages', 'error', true) WHERE id = $1`},
		"statement, one phase": {statement: `UPDATE account SET note = set_config('synchronous_commit', 'off', true) || set_config('client_min_messages', 'error', true) WHERE id = $1`, onePhase: true},
	} {
		dsn := b.database(t)
		if c.dsn != nil {
			dsn = c.dsn(dsn)
		}
		v := &target{a: start(t, dsn, nil), statement: c.statement, onePhase: c.onePhase, old: newID()}
		vote(t, v.a, prepareCall(newID(), op(take5)), "yes", "") // binds the cluster, which enables the fast path
		vote(t, v.a, prepareCall(v.old, op(`{"sql":"UPDATE account SET balance = 7 WHERE id = 9"}`)), "yes", "")
		targets[name] = v
	}
	s.Kill()
	for name, v := range targets {
		t.Run(name, func(t *testing.T) {
			c := prepareCall(newID(), op(fmt.Sprintf(`{"sql":%q,"args":[3]}`, v.statement)))
			c.OnePhase = v.onePhase
			calls := map[string]func(context.Context) error{
				"prepare": func(ctx context.Context) error {
					vote, err := v.a.Prepare(ctx, c)
					if err == nil {
						return fmt.Errorf("vote = %+v", vote)
					}
					return nil
				},
				"commit": func(ctx context.Context) error {
					o, err := v.a.Finish(ctx, finishCall(v.old, participant.PhaseCommit))
					if err == nil {
						return fmt.Errorf("outcome = %s", o)
					}
					return nil
				},
			}
			for what, call := range calls {
				for _, end := range []string{"pg_cancel_backend", "pg_cancel_backend", "pg_terminate_backend"} {
					ctx, cancel := context.WithTimeout(t.Context(), deadline)
					told := make(chan error, 1)
					go func() { told <- call(ctx) }()
					// Cancel every wait until the call gives up.
					sent := 0
					for waits := true; waits; {
						select {
						case err := <-told:
							if err != nil {
								t.Errorf("%s after %s: %v", what, end, err)
							}
							waits = false
						default:
							sent += queryValue[int](t, admin, `SELECT count(`+end+`(pid)) FROM pg_stat_activity WHERE wait_event = 'SyncRep'`)
						}
					}
					if ctx.Err() != nil || sent == 0 {
						t.Errorf("%s: %d waits were ended by %s; %v", what, sent, end, ctx.Err())
					}
					cancel()
				}
			}
		})
	}
	if err := s.Restart(); err != nil {
		t.Fatal(err)
	}
	for name, v := range targets {
		testkit.Eventually(t, func() error {
			o, err := v.a.Finish(t.Context(), finishCall(v.old, participant.PhaseCommit))
			if err == nil && o != participant.OutcomeCommitted {
				err = errors.New(name + ": " + string(o))
			}
			return err
		})
	}
}
