//go:build integration

package plaintx

import (
	"context"
	"database/sql"
	"encoding/json"
	"log/slog"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/assent-tx/assent"
	"github.com/assent-tx/assent/assenttest"
	"github.com/assent-tx/assent/internal/test/support/testkit"
	"github.com/assent-tx/assent/participant"
)

// These tests cover what an application sets up before its transaction, which no program of the table can do.

type tenantKey struct{}

// tenantFromContext has a pool that takes each connection's search path from the caller's context.
func tenantFromContext(t *testing.T, db *Database) {
	config, err := pgxpool.ParseConfig(db.DSN)
	testkit.NoError(t, err)
	config.PrepareConn = func(ctx context.Context, conn *pgx.Conn) (bool, error) {
		path := "public"
		if tenant, ok := ctx.Value(tenantKey{}).(string); ok {
			path = tenant + ", public"
		}
		_, err := conn.Exec(ctx, `SELECT set_config('search_path', $1, false)`, path)
		return true, err
	}
	tb := start(t, db, nativePgx(t, config))
	for _, way := range ways {
		if way.Way&(LocalCommits|Branches) == 0 { // a handler's context does not come from its client
			continue
		}
		c := &cell{table: tb, program: Program{Run: store("a")}}
		got := c.observe(t, func(c *cell, ctx context.Context) error {
			return way.run(c, context.WithValue(ctx, tenantKey{}, "tenant"))
		})
		if want := (Outcome{Orders: "tenant/a"}); got != want {
			t.Errorf("%s:\n got %+v\nwant %+v", way.name, got, want)
		}
	}
}

// keptConnection is a request that has set its tenant on a connection. Failing fast must not take that connection away.
func keptConnection(t *testing.T, db *Database) {
	ctx, coordinator := t.Context(), assenttest.Start(t)
	coordinator.StartAgent(Service, db.agentDSN)
	coordinator.Service("bank")
	client, err := assent.New(assent.Config{Endpoints: []string{coordinator.URL}, FailFast: true})
	testkit.NoError(t, err)
	defer client.Close()
	conn, err := openPgx(t, db.DSN).Conn(ctx)
	testkit.NoError(t, err)
	defer conn.Close()
	_, err = conn.ExecContext(ctx, `SET search_path = tenant, public`)
	testkit.NoError(t, err)

	tx, err := conn.BeginTx(ctx, nil)
	testkit.NoError(t, err)
	_, err = tx.ExecContext(ctx, `INSERT INTO orders VALUES ('a')`)
	testkit.NoError(t, err)
	_, err = client.Commit(ctx, assent.Local(Service, tx), assent.Submission{Operations: []assent.Operation{payment("a")}})
	testkit.NoError(t, err)

	var schema string
	testkit.NoError(t, conn.QueryRowContext(ctx, `SELECT current_schema() FROM orders`).Scan(&schema))
	if schema != "tenant" {
		t.Errorf("after the commit, the connection reads the schema %s", schema)
	}
}

// isolationWarning checks that only work which expects a stricter level gets a warning. The table covers a stricter default.
func isolationWarning(t *testing.T, db *Database) {
	coordinator := assenttest.Start(t)
	for service, c := range map[string]struct {
		dsn      string
		chosen   sql.IsolationLevel
		now      bool
		warnings int
	}{
		"usual-default":         {db.agentDSN, sql.LevelDefault, true, 0},
		"chosen-read-committed": {db.DSN, sql.LevelReadCommitted, true, 0},
		"deferred":              {db.DSN, sql.LevelDefault, false, 0},
		"chosen-serializable":   {db.agentDSN, sql.LevelSerializable, true, 1},
	} {
		var log testkit.LogBuffer
		p, err := participant.New(t.Context(), participant.Config{
			Service: service, DB: openPgx(t, c.dsn), Dialect: db.preparing, Isolation: c.chosen, Logger: slog.New(slog.NewTextHandler(&log, nil)),
			Operations: map[string]participant.Operation{"run": {
				Prepare: func(context.Context, *sql.Tx, participant.Request) (json.RawMessage, error) { return someResult, nil },
			}},
		})
		testkit.NoError(t, err)
		t.Cleanup(p.Close)
		coordinator.Register(service, p.Handler(), p.Registration)
		testkit.NoError(t, coordinator.Client.Run(t.Context(), func(ctx context.Context, tx *assent.Tx) error {
			_, err := tx.Do(ctx, assent.StepOperation{Operation: assent.Operation{Service: service, Payload: runProgram}, Now: c.now})
			return err
		}, assent.Completed()))
		if got := len(log.Lines("ISOLATION_LOWERED", "Config.Isolation")); got != c.warnings {
			t.Errorf("%s: %d warnings, want %d", service, got, c.warnings)
		}
	}
}
