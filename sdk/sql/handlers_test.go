//go:build integration

package sdksql_test

import (
	"database/sql"
	"testing"

	"github.com/assent-tx/assent/internal/test/support/testkit"
	sdksql "github.com/assent-tx/assent/sdk/sql"
)

// While a table stays locked, work that needs the table cannot succeed, even if its function catches every error.
func functionsCannotSwallowLockTimeouts(t *testing.T, b *bank) {
	// The file repairs an installation of an earlier release.
	b.exec(`CREATE OR REPLACE FUNCTION assent_v1.begin_work(c assent_v1.call, preparer text) RETURNS void LANGUAGE sql AS ''`,
		`CREATE ROLE reader LOGIN`)
	b.as("reader").exec(sdksql.PostgreSQL)
	b.exec(sdksql.PostgreSQL)

	wantTimeouts := func(both string) {
		t.Helper()
		check := `SELECT 1 / (current_setting('lock_timeout') || ' ' || current_setting('statement_timeout') = '` + both + `')::int`
		want(t, b, newBranch(operation{Then: []string{check}}).with("one_phase", true), "prepare", 200, `"yes"`)
	}
	wantTimeouts("300ms 0")
	b.exec(`CREATE TABLE busy ()`,
		`CREATE FUNCTION try_busy() RETURNS void LANGUAGE plpgsql AS 'BEGIN LOCK busy; EXCEPTION WHEN OTHERS THEN END'`)
	wantTimeouts("0 20s")

	_, err := b.begin(sql.LevelDefault).Exec(`LOCK busy`)
	testkit.NoError(t, err)
	b.thin = &thin{db: b.connect(b.server.DSN(b.name) + "&statement_timeout=1000"), service: b.service}
	for _, phase := range []string{"prepare", "do"} {
		c := newBranch(operation{Then: []string{`SELECT try_busy()`}}).with("one_phase", true)
		want(t, b, c, phase, 500, "")
		b.wantEffects(c, 0)
	}
}
