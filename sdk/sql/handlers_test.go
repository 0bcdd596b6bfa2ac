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

// Searching the text of all functions is too slow for every branch. An operator that hides ~* counts the searches.
func unchangedFunctionsAreNotSearched(t *testing.T, b *bank) {
	b.exec(`CREATE SEQUENCE searches`,
		`CREATE FUNCTION noted(text, text) RETURNS bool LANGUAGE sql AS $$ SELECT nextval('public.searches') < 0 $$`,
		`CREATE OPERATOR ~* (LEFTARG = text, RIGHTARG = text, FUNCTION = noted)`)
	db := b.connect(b.server.DSN(b.name) + "&search_path=public,pg_catalog")
	db.SetMaxOpenConns(1)
	b.thin = &thin{db: db, service: b.service}
	searchesAfterBranch := func() string {
		want(t, b, newBranch(operation{}).with("one_phase", true), "prepare", 200, `"yes"`)
		return b.value(`SELECT coalesce(pg_sequence_last_value('searches'), 0)`)
	}
	first, second := searchesAfterBranch(), searchesAfterBranch()
	b.exec(`CREATE OR REPLACE FUNCTION noted(text, text) RETURNS bool LANGUAGE sql AS $$ SELECT nextval('public.searches') < -1 $$`)
	if changed := searchesAfterBranch(); first == "0" || second != first || changed == second {
		t.Errorf("the searches numbered %s, then %s, and %s after a function had changed", first, second, changed)
	}
}
