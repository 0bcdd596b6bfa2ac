//go:build integration

package postgres

import (
	"fmt"
	"strings"
	"testing"

	"github.com/assent-tx/assent/internal/test/support/pgtest"
	"github.com/assent-tx/assent/internal/test/support/testkit"
	"github.com/assent-tx/assent/participant"
)

// The agent follows the primary among the hosts of its DSN, even if the old primary returns
// as a standby at the first address, and even if a pooler keeps the sessions
// alive.
func TestFailoverMovesTheAgentToTheNewPrimary(t *testing.T) {
	for _, through := range []string{"nothing", "poolers"} {
		t.Run("through "+through, func(t *testing.T) {
			one := &fixture{Cluster: pgtest.Start(t, "synchronous_commit = remote_apply")}
			dsn := one.database(t)
			two := &fixture{Cluster: one.Standby(t)}
			if err := one.WaitFor(t.Context(), "standby"); err != nil {
				t.Fatal(err)
			}
			ports := []int{one.Port, two.Port}
			if through == "poolers" {
				ports = []int{one.Bouncer(t, "pool_mode = transaction").Port, two.Bouncer(t, "pool_mode = transaction").Port}
			}
			dsn = strings.Replace(dsn, fmt.Sprintf("127.0.0.1:%d/", one.Port), fmt.Sprintf("127.0.0.1:%d,127.0.0.1:%d/", ports[0], ports[1]), 1)
			a := start(t, dsn, nil)
			for i, c := range []struct{ primary, standby *fixture }{{one, two}, {two, one}} {
				held := newID()
				testkit.Eventually(t, func() error {
					v, err := a.Prepare(t.Context(), prepareCall(held, op(fmt.Sprintf(`{"sql":"UPDATE account SET balance = 7 WHERE id = %d"}`, 2+i))))
					if err == nil && v.Vote != "yes" {
						t.Fatalf("vote = %+v, want yes", v)
					}
					return err
				})
				c.primary.Shutdown()
				if err := c.standby.Promote(t.Context()); err != nil {
					t.Fatal(err)
				}
				if err := c.primary.Follow(c.standby.Cluster); err != nil {
					t.Fatal(err)
				}
				if err := c.primary.Restart(); err != nil {
					t.Fatal(err)
				}
				// No response is wrong during the failover.
				testkit.Eventually(t, func() error {
					o, err := a.Status(t.Context(), finishCall(held, participant.PhaseStatus))
					if err == nil && o != participant.OutcomePrepared {
						t.Fatalf("the status of a prepared branch: %s", o)
					}
					return err
				})
				testkit.Eventually(t, func() error {
					o, err := a.Finish(t.Context(), finishCall(held, participant.PhaseCommit))
					if err == nil && o != participant.OutcomeCommitted {
						t.Fatalf("commit: %s", o)
					}
					return err
				})
				testkit.Eventually(t, func() error {
					v, err := a.Prepare(t.Context(), prepareCall(newID(), op(`{"sql":"INSERT INTO effect (marker) VALUES ('x')"}`)))
					if err == nil && v.Vote != "yes" {
						t.Fatalf("vote = %+v, want yes", v)
					}
					return err
				})
				vote(t, start(t, dsn, nil), prepareCall(newID(), op(`{"sql":"INSERT INTO effect (marker) VALUES ('y')"}`)), "yes", "")
			}
		})
	}
}
