//go:build integration

package postgres

import (
	"errors"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/assent-tx/assent/internal/agent"
	"github.com/assent-tx/assent/internal/test/support/pgtest"
	"github.com/assent-tx/assent/participant"
)

// A database whose coordinator is lost does not register with another one until an
// operator has decided its branches and rebound it.
func TestRebindMovesTheDatabaseToANewCoordinator(t *testing.T) {
	b := &fixture{Cluster: pgtest.Start(t)}
	next := strings.Repeat("d", 32)
	srv := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path != "/v1/cluster" {
			t.Errorf("unexpected request %s %s", r.Method, r.URL)
		}
		_, _ = w.Write([]byte(`{"cluster":"` + next + `"}`))
	}))
	t.Cleanup(srv.Close)
	dsn := b.database(t)
	dressed, _ := openAgent(t, dsn, func(all *agent.Settings, _ *Settings) { all.Coordinator = srv.URL })
	a, db := databaseOf(dressed), open(t, dsn)
	if at, err := dressed.Binding(t.Context()); err != nil || at.Cluster != "" || at.Coordinator != next || len(at.InDoubt) != 0 {
		t.Errorf("binding before the first call: %+v, %v", at, err)
	}
	keep, undo := newID(), newID()
	vote(t, a, prepareCall(keep, op(`{"sql":"UPDATE account SET balance = 7 WHERE id = 1"}`)), "yes", "")
	vote(t, a, prepareCall(undo, op(`{"sql":"UPDATE account SET balance = 7 WHERE id = 2"}`)), "yes", "")
	if err := dressed.Run(t.Context()); !errors.Is(err, participant.ErrCluster) {
		t.Errorf("the agent ran with another coordinator: %v", err)
	}
	at, err := dressed.Binding(t.Context())
	if err != nil || at.Cluster != cluster || at.Coordinator != next || len(at.InDoubt) != 2 {
		t.Fatalf("binding = %+v, %v; want the old cluster with two branches in doubt", at, err)
	}
	late := newID()
	vote(t, a, prepareCall(late, op(`{"sql":"UPDATE account SET balance = 7 WHERE id = 3"}`)), "yes", "")
	end := func(d participant.InDoubt) participant.Phase {
		if d.Transaction == keep {
			return participant.PhaseCommit
		}
		return participant.PhaseRollback
	}
	if err := dressed.Rebind(t.Context(), at, end); err == nil {
		t.Error("Rebind succeeded despite an unlisted branch")
	}
	if at, err = dressed.Binding(t.Context()); err != nil || at.Cluster != cluster || len(at.InDoubt) != 1 {
		t.Fatalf("binding = %+v, %v; want the old cluster with one branch in doubt", at, err)
	}
	if err := dressed.Rebind(t.Context(), at, end); err != nil {
		t.Fatal(err)
	}
	if err := dressed.Rebind(t.Context(), at, end); err == nil {
		t.Error("the database was rebound twice")
	}
	if n := queryValue[int](t, db, `SELECT count(*) FROM account WHERE balance = 7`); n != 1 || queryValue[int](t, db, `SELECT balance FROM account WHERE id = 1`) != 7 {
		t.Errorf("%d accounts have changed", n)
	}
	for id, want := range map[string]participant.Outcome{keep: participant.OutcomeCommitted, undo: participant.OutcomeRolledBack, late: participant.OutcomeRolledBack} {
		c := finishCall(id, participant.PhaseStatus)
		c.Cluster = next
		if o, err := a.Status(t.Context(), c); o != want || err != nil {
			t.Errorf("%s: %s, %v; want %s", id, o, err, want)
		}
	}
	c := prepareCall(newID(), op(`{"sql":"UPDATE account SET balance = 7 WHERE id = 4"}`))
	c.Cluster = next
	vote(t, a, c, "yes", "")
	if _, err := a.Finish(t.Context(), finishCall(keep, participant.PhaseCommit)); !errors.Is(err, participant.ErrCluster) {
		t.Errorf("a call from the old coordinator: %v", err)
	}
}

// Both paths reject a call that is meant for another database identity.
func TestCallForAnotherDatabaseIsRejected(t *testing.T) {
	b := &fixture{Cluster: pgtest.Start(t)}
	dsn := b.database(t)
	a, db := start(t, dsn, nil), open(t, dsn)
	work := op(`{"sql":"UPDATE account SET balance = balance - 1 WHERE id = 1"}`)
	vote(t, a, prepareCall(newID(), op(`{"sql":"SELECT 1"}`)), "read_only", "") // binds the database
	held := newID()
	c := prepareCall(held, work)
	c.Identity = a.Identity()
	vote(t, a, c, "yes", "")
	c = prepareCall(newID(), work)
	c.Identity = "somebody-else"
	if v, err := a.Prepare(t.Context(), c); !errors.Is(err, participant.ErrIdentity) {
		t.Errorf("prepare: %+v, %v", v, err)
	}
	c = finishCall(held, participant.PhaseCommit)
	c.Identity = "somebody-else"
	if o, err := a.Finish(t.Context(), c); !errors.Is(err, participant.ErrIdentity) {
		t.Errorf("commit: %s, %v", o, err)
	}
	if n := queryValue[int](t, db, `SELECT count(*) FROM pg_prepared_xacts WHERE database = current_database()`); n != 1 {
		t.Errorf("%d branches are prepared, want 1", n)
	}
}
