//go:build integration

package postgres

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/assent-tx/assent/internal/agent"
	"github.com/assent-tx/assent/internal/test/support/dsntest"
	"github.com/assent-tx/assent/internal/test/support/pgtest"
	"github.com/assent-tx/assent/internal/test/support/proxytest"
	"github.com/assent-tx/assent/internal/test/support/testkit"
)

func TestRestartCheckFindsWhatOpenConnectionsHide(t *testing.T) {
	t.Parallel()
	c := pgtest.Start(t)
	admin := open(t, c.DSN("postgres"))
	mustExec(t, admin, `CREATE ROLE app LOGIN`)
	mustExec(t, admin, `GRANT ALL ON SCHEMA public TO app`)
	mustExec(t, admin, `CREATE TABLE busy (n int); CREATE TABLE account (fax text); INSERT INTO account VALUES ('kept')`)
	path := filepath.Join(t.TempDir(), "operations.yaml")
	writeOperations(t, path, `
operations:
  a_count: {statements: [{sql: "UPDATE busy SET n = n + 1"}]}
  forget: {statements: [{sql: "UPDATE account SET fax = NULL"}]}
`)
	mustExec(t, admin, `GRANT ALL ON busy, account TO app`)
	d := start(t, "", func(s *Settings) {
		s.Connection, s.Operations = agent.Connection{DSN: strings.Replace(c.DSN("postgres"), "postgres@", "app@", 1)}, path
	})
	migration := testkit.Value(admin.BeginTx(t.Context(), nil))(t)
	defer func() { _ = migration.Rollback() }()
	testkit.Value(migration.ExecContext(t.Context(), `LOCK TABLE busy`))(t)
	dsntest.ExpectRestart(t, d, "")
	for _, tc := range []struct{ change, undo, want string }{
		{`ALTER TABLE account RENAME fax TO phone`, `ALTER TABLE account RENAME phone TO fax`, "operation forget"},
		{`ALTER ROLE app NOLOGIN`, `ALTER ROLE app LOGIN`, "not permitted to log in"},
		{`REVOKE CONNECT ON DATABASE postgres FROM PUBLIC`, `GRANT CONNECT ON DATABASE postgres TO PUBLIC`, "permission denied"},
		{`ALTER ROLE app SET search_path = other`, `ALTER ROLE app RESET search_path`, "does not exist"},
		{`REVOKE ALL ON assent_cluster FROM app`, `GRANT ALL ON assent_cluster TO app`, "assent_cluster"},
		{`ALTER ROLE app CONNECTION LIMIT 0`, `ALTER ROLE app CONNECTION LIMIT -1`, dsntest.Inconclusive},
	} {
		mustExec(t, admin, tc.change)
		dsntest.ExpectRestart(t, d, tc.want)
		mustExec(t, admin, tc.undo)
	}
	if fax := queryValue[string](t, admin, `SELECT fax FROM account`); fax != "kept" {
		t.Errorf("the checks have changed the row to %q", fax)
	}
	c.Stop()
	dsntest.ExpectRestart(t, d, dsntest.Inconclusive)
}

func TestLoginIsNotRejectedWhileAnyHostIsBusy(t *testing.T) {
	noEntry, full := &pgconn.PgError{Code: "28000"}, &pgconn.PgError{Code: "53300"}
	if isRejectedLogin(errors.Join(noEntry, full)) || !isRejectedLogin(errors.Join(errors.New("server refused TLS connection"), noEntry)) {
		t.Error("a login is rejected exactly if every response of a server is definite")
	}
}

func TestPoolerRejectsALoginOnlyForItsCredentials(t *testing.T) {
	for message, want := range map[string]bool{
		"SASL authentication failed":                    true,
		"no such database: shop":                        true,
		"no more connections allowed (max_client_conn)": false,
	} {
		if got := isRejectedLogin(&pgconn.PgError{Code: "08P01", Message: message}); got != want {
			t.Errorf("%s: rejected = %t, want %t", message, got, want)
		}
	}
}

// The pool lets a ping continue after its caller has left. Close must not wait for a frozen server to answer it.
func TestCloseDoesNotWaitForAFrozenServer(t *testing.T) {
	t.Parallel()
	c := pgtest.Start(t)
	address := fmt.Sprint("127.0.0.1:", c.Port)
	proxy := proxytest.New(t, address)
	d := start(t, strings.Replace(c.DSN("postgres"), address, proxy.Address, 1), nil)
	idleSince := time.Now()
	testkit.Await(t, "connections that need a ping", func() bool {
		return shouldPing(t.Context(), pgxpool.ShouldPingParams{IdleDuration: time.Since(idleSince)})
	})
	ctx, leave := context.WithCancel(t.Context())
	defer leave()
	proxy.SetFilter(func(bool, []byte) proxytest.Verdict {
		leave()
		return proxytest.Discard
	})
	if err := d.pool.Ping(ctx); err == nil {
		t.Fatal("the frozen server has responded")
	}
	var closed atomic.Bool
	go func() {
		d.Close()
		closed.Store(true)
	}()
	testkit.Await(t, "Close to return", closed.Load)
}
