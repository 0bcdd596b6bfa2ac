//go:build integration

package joint

import (
	"testing"

	"github.com/assent-tx/assent/internal/protocol/joint"
	"github.com/assent-tx/assent/internal/test/support/jointtest"
	"github.com/assent-tx/assent/internal/test/support/pgtest"
	"github.com/assent-tx/assent/internal/test/support/testkit"
)

func (s *system) withStandby(t *testing.T, plain *database) {
	primary := pgtest.Start(t)
	replicated := s.attach(t, "replicated", address(primary.Port), "postgres", "")
	standby := primary.Standby(t)
	testkit.NoError(t, primary.WaitFor(t.Context(), "standby"))

	t.Run("a canceled wait is a warning, and decides nothing", func(t *testing.T) {
		asBranch, asDecider := begin(t, readCommitted, plain, replicated), prepared(t, replicated, plain)
		standby.Stop()
		cancelWait(t, replicated, asBranch.Commit, func() error { return asBranch.Prepare(t.Context(), replicated.Database) })
		cancelWait(t, replicated, asDecider.Commit, func() error { return asDecider.Decide(t.Context()) })
		asBranch.Die()
		s.recoverUntil(t, "the check has failed", func() bool { return plain.causeOf(asDecider.ID) == joint.Silent })
		testkit.NoError(t, standby.Restart())
		s.recoverAll(t, plain, replicated)
		asBranch.want(t, false)
		asDecider.want(t, true)
	})
	t.Run("a failover of either side splits nothing", func(t *testing.T) {
		s.recoversBothWays(t, plain, replicated, func() {
			primary.Kill()
			testkit.NoError(t, standby.Promote(t.Context()))
			replicated.agentPath.Redirect(address(standby.Port))
			replicated.podPath.Redirect(address(standby.Port))
			replicated.DB.SetMaxIdleConns(0)
		})
	})
}

// cancelWait cancels a step that waits for the standby of d. The work has tried to skip that wait, and to hide the warning.
func cancelWait(t *testing.T, d *database, c *jointtest.Commit, step func() error) {
	t.Helper()
	testkit.NoError(t, c.Exec(t.Context(), d.Database,
		"SET LOCAL synchronous_commit = local", "SET LOCAL client_min_messages = error"))
	before, ended := d.warnings.Load(), make(chan error, 1)
	go func() { ended <- step() }()
	testkit.Await(t, "the step waits for the standby", func() bool {
		return d.count(t, `(SELECT pg_cancel_backend(pid) FROM pg_stat_activity WHERE wait_event = 'SyncRep' AND query LIKE '%_joint(%') c`) > 0
	})
	testkit.NoError(t, <-ended)
	if d.warnings.Load() == before {
		t.Error("the pod has received no warning")
	}
}
