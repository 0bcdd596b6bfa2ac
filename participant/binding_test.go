package participant_test

import (
	"database/sql"
	"errors"
	"strings"
	"testing"

	"github.com/assent-tx/assent/internal/sdk/testcluster"
	"github.com/assent-tx/assent/internal/test/support/testkit"
	"github.com/assent-tx/assent/participant"
)

func TestServiceIsBoundToItsFirstCluster(t *testing.T) {
	expectBinding(t, openLedger(t, ledgerFile(t)), nil)
}

// expectBinding calls a service from a second cluster, after an earlier release has left a branch prepared and the
// database unbound.
func expectBinding(t *testing.T, db *sql.DB, dialect func(*participant.Config)) {
	t.Helper()
	prepared := id(1)
	vote(t, start(t, db, dialect), prepareCall(prepared, debit("a")), "yes")
	_, err := db.ExecContext(t.Context(), `DELETE FROM assent_cluster`)
	testkit.NoError(t, err)
	finish(t, start(t, db, dialect), prepared, participant.PhaseCommit, participant.OutcomeCommitted)

	p := start(t, db, dialect)
	foreign := prepareCall(id(2), debit("b"))
	foreign.Cluster = strings.Repeat("f", 32)
	if v, err := p.Prepare(t.Context(), foreign); !errors.Is(err, participant.ErrCluster) || !strings.Contains(err.Error(), "rebind") {
		t.Errorf("prepare of another cluster: %+v, %v; want ErrCluster, with the remedy", v, err)
	}
	restored := prepareCall(id(3), debit("c"))
	restored.Token = "00000002-0000000000000001-0000000000000001" // the same cluster in its next incarnation
	vote(t, p, restored, "yes")
}

func TestTestClusterDoesNotBindAService(t *testing.T) {
	p := start(t, openLedger(t, ledgerFile(t)), nil)
	for i, cluster := range []string{testcluster.NewID(), testcluster.NewID(), strings.Repeat("f", 32), testcluster.NewID()} {
		call := prepareCall(id(int64(i+1)), debit("a"))
		call.Cluster = cluster
		vote(t, p, call, "yes")
	}
}
