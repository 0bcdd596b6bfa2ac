//go:build integration

package postgres

import (
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/assent-tx/assent/internal/agent/sqlagent"
	"github.com/assent-tx/assent/internal/test/support/testkit"
)

func stalledSessionsAreEnded(t *testing.T, b *fixture) {
	dsn := b.database(t)
	db, a := open(t, dsn), start(t, dsn, nil)
	for _, name := range []string{"assent%20agent%20lost", "shop"} {
		conn, err := pgconn.Connect(t.Context(), dsn+"&application_name="+name)
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Close(t.Context())
		unfinished := conn.StartPipeline(t.Context()) // it gets no Sync
		unfinished.SendQueryParams(`INSERT INTO effect (marker) VALUES ($1)`, [][]byte{[]byte(name)}, nil, nil, nil)
		if err := unfinished.Flush(); err != nil {
			t.Fatal(err)
		}
	}
	stalled := func(want string) {
		t.Helper()
		testkit.Eventually(t, func() error {
			var got string
			err := db.QueryRowContext(t.Context(), `SELECT coalesce(string_agg(application_name, ',' ORDER BY application_name), '') FROM pg_stat_activity
				WHERE datname = current_database() AND state = 'active' AND wait_event = 'ClientRead' AND backend_xid IS NOT NULL`).Scan(&got)
			if got != want {
				return errors.Join(err, fmt.Errorf("stalled sessions = %q, want %q", got, want))
			}
			return nil
		})
	}
	stalled("assent agent lost,shop")
	a.endStalledSessions(t.Context(), time.Hour)
	stalled("assent agent lost,shop")
	a.endStalledSessions(t.Context(), 0)
	stalled("shop")
}

// The server rejects an update of this view with the SQLSTATE class of a lock timeout. Unlike a lock timeout, that
// error must count as a rejection of the statement.
func updateOfViewIsRejected(t *testing.T, b *fixture) {
	dsn := b.database(t)
	if _, err := open(t, dsn).ExecContext(t.Context(), `CREATE VIEW total AS SELECT count(*) AS n FROM effect`); err != nil {
		t.Fatal(err)
	}
	err := start(t, dsn, nil).statementCheck(time.Second)(t.Context(), &sqlagent.Statement{SQL: `UPDATE total SET n = 0`})
	if err == nil || errors.Is(err, sqlagent.ErrUnchecked) {
		t.Errorf("error = %v, want the server's rejection", err)
	}
}
