//go:build integration

package postgres

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/assent-tx/assent/internal/agent"
	"github.com/assent-tx/assent/participant"
)

// Other applications' prepared transactions are neither listed nor touched.
func foreign(t *testing.T, b *fixture) {
	dsn := b.database(t)
	srv := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		fmt.Fprintf(w, `{"cluster":%q,"state":"aborted","branches":[{"id":"1"}],"ruling":"none"}`, cluster)
	}))
	t.Cleanup(srv.Close)
	a, _ := openAgent(t, dsn, func(all *agent.Settings, _ *Settings) { all.Coordinator, all.OrphanAfter = srv.URL, time.Nanosecond })
	db := open(t, dsn)
	vote(t, databaseOf(a), prepareCall(newID(), op(take5)), "yes", "")
	gids := []string{
		"app-1", "", "assent:", "assent:" + strings.Repeat("0", 32) + ":" + newID() + ":1:0123456789abcdef", // another cluster's
		"assent:" + cluster + ":" + newID() + ":1:XYZ", "assent:" + cluster + ":not-an-id:1:0123456789abcdef",
	}
	for i, gid := range gids {
		mustExec(t, db, fmt.Sprintf(`BEGIN; UPDATE account SET note = 'theirs' WHERE id = %d; PREPARE TRANSACTION '%s'`, 2+i, gid))
	}
	for range 3 {
		if err := a.Sweep(t.Context()); err != nil {
			t.Fatal(err)
		}
	}
	if n := prepared(t, db); n != len(gids) { // our own orphan is gone
		t.Errorf("%d are prepared, want the %d foreign ones", n, len(gids))
	}
	for _, gid := range gids {
		mustExec(t, db, fmt.Sprintf(`ROLLBACK PREPARED '%s'`, gid))
	}
}

// A branch that was ended manually is reported, not acknowledged.
func endedManually(t *testing.T, b *fixture) {
	dsn := b.database(t)
	a, db := start(t, dsn, nil), open(t, dsn)
	for _, c := range []struct {
		byHand string
		phase  participant.Phase
		want   participant.Outcome
	}{
		{"ROLLBACK", participant.PhaseCommit, participant.OutcomeUnknown},
		{"COMMIT", participant.PhaseRollback, participant.OutcomeCommitted},
		{"COMMIT", participant.PhaseCommit, participant.OutcomeCommitted},
		{"ROLLBACK", participant.PhaseRollback, participant.OutcomeRolledBack},
	} {
		id := newID()
		vote(t, a, prepareCall(id, op(take5)), "yes", "")
		mustExec(t, db, c.byHand+` PREPARED '`+queryValue[string](t, db, `SELECT gid FROM pg_prepared_xacts WHERE gid LIKE '%'||$1||'%'`, id)+`'`)
		finish(t, a, id, c.phase, c.want)
	}
}
