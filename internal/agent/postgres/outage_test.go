//go:build integration

package postgres

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/assent-tx/assent/internal/test/support/pgtest"
	"github.com/assent-tx/assent/internal/test/support/testkit"
	"github.com/assent-tx/assent/participant"
)

func TestOutageIsReportedWithItsCause(t *testing.T) {
	t.Parallel()
	f := &fixture{Cluster: pgtest.Start(t)}
	a := start(t, f.database(t), nil)
	expect := func(cause string) {
		t.Helper()
		testkit.Eventually(t, func() error { // the first calls find the pool's broken connections
			_, prepare := a.Prepare(t.Context(), prepareCall(newID(), op(`{"sql":"INSERT INTO effect (marker) VALUES ('x')"}`)))
			_, rollback := a.Finish(t.Context(), finishCall(newID(), participant.PhaseRollback))
			_, list := a.InDoubt(t.Context(), "", 0, 1)
			for i, err := range []error{prepare, rollback, list} {
				if got := participant.Diagnose(err); !errors.Is(got, participant.ErrUnavailable) || !strings.Contains(got.Error(), cause) {
					return fmt.Errorf("call %d: diagnosis = %s for %s, want an outage with %q", i, fmt.Sprint(got), fmt.Sprint(err), cause)
				}
			}
			return nil
		})
	}
	f.Stop()
	expect("connection refused")

	if err := errors.Join(f.Provide("standby.signal", nil), f.Restart()); err != nil {
		t.Fatal(err)
	}
	expect("standby")
}
