//go:build integration

package sdksql_test

import (
	"database/sql"
	"fmt"
	"strings"
	"sync"
	"testing"

	"github.com/assent-tx/assent/internal/sdk/pghandler"
	"github.com/assent-tx/assent/internal/test/support/testkit"
)

const swallowing = `CREATE TABLE busy ();
	CREATE FUNCTION try_busy() RETURNS void LANGUAGE plpgsql AS 'BEGIN LOCK busy; EXCEPTION WHEN OTHERS THEN END'`

// These statements decide whether a session's latest search for handlers is recent, however long a test takes.
const (
	trustSearch    = `SET assent.handlers_until = '1e15'`
	distrustSearch = `SET assent.handlers_until = '0'`
)

// wantTimeouts checks the work's lock timeout and statement timeout.
func (b *bank) wantTimeouts(both string) {
	b.t.Helper()
	check := `SELECT 1 / (current_setting('lock_timeout') || ' ' || current_setting('statement_timeout') = '` + both + `')::int`
	want(b.t, b, newBranch(operation{Then: []string{check}}).with("one_phase", true), "prepare", 200, `"yes"`)
}

// While a table stays locked, work that needs the table cannot succeed, even if its function catches every error.
func functionsCannotSwallowLockTimeouts(t *testing.T, b *bank) {
	b.wantTimeouts("300ms 0")
	b.exec(swallowing)
	b.wantTimeouts("0 0")
	want(t, b, newBranch(operation{Then: []string{`SELECT pg_sleep(0.7)`}}).with("one_phase", true), "prepare", 200, `"yes"`)

	_, err := b.begin(sql.LevelDefault).Exec(`LOCK busy`)
	testkit.NoError(t, err)
	// This role may not cancel its own sessions unless it stops acting as the owner.
	b.exec(`CREATE ROLE busy_owner; CREATE ROLE busy_login LOGIN IN ROLE busy_owner; ALTER ROLE busy_login SET role = busy_owner;
		GRANT ALL ON ALL TABLES IN SCHEMA public TO busy_owner`)
	for _, b := range []*bank{b, b.as("busy_login")} {
		c := newBranch(operation{Then: []string{`SELECT try_busy()`}}).with("one_phase", true)
		want(t, b, c, "prepare", 200, "55P03, retryable: canceling statement due to lock timeout")
		want(t, b, c, "do", 503, "is retried")
		b.wantEffects(c, 0)
	}
}

// A check cancels nothing but an overdue lock wait of its own transaction.
func checksSpareOtherTransactions(t *testing.T, b *bank) {
	b.exec(swallowing)
	holder, ended := b.begin(sql.LevelDefault), b.begin(sql.LevelDefault)
	_, err := holder.Exec(`LOCK busy`)
	testkit.NoError(t, err)
	entered, err := callFunction(t.Context(), ended, "enter_watched", newBranch(operation{}).request("prepare"))
	if testkit.NoError(t, err); !entered.Work { // the first call binds the database
		b.exec(entered.After...)
		entered, err = callFunction(t.Context(), ended, "enter_watched", newBranch(operation{}).request("prepare"))
	}
	if err != nil || entered.Watch == "" {
		t.Fatalf("got %+v, %v; want a watch", entered, err)
	}
	var application sync.WaitGroup
	defer application.Wait()
	application.Go(func() {
		if _, err := ended.Exec(`ROLLBACK; BEGIN; SELECT pg_current_xact_id(); LOCK busy`); err != nil {
			t.Errorf("the session's next transaction failed: %v", err)
		}
	})
	defer func() { _ = holder.Rollback() }()
	testkit.Await(t, "the next transaction has waited for a lock timeout", func() bool {
		return b.value(`SELECT count(*) FROM pg_stat_activity WHERE datname = current_database() AND wait_event_type = 'Lock'
			AND query_start < clock_timestamp() - interval '400 ms'`) == "1"
	})
	for _, watch := range []string{entered.Watch, `{}`} {
		if check, err := callFunction(t.Context(), b.db, "cancel_overdue", watch); err != nil || check.Canceled {
			t.Errorf("the check of %s: %+v, %v", watch, check, err)
		}
	}
}

// An SDK that calls enter does not watch lock waits, so a statement timeout must end them.
func unwatchedWorkHasAStatementTimeout(t *testing.T, b *bank) {
	b.exec(swallowing)
	b.unwatched = true
	b.wantTimeouts("0 20s")

	_, err := b.begin(sql.LevelDefault).Exec(`LOCK busy`)
	testkit.NoError(t, err)
	b.thin = &thin{db: b.connect(b.server.DSN(b.name) + "&statement_timeout=1000"), service: b.service, unwatched: true}
	for _, phase := range []string{"prepare", "do"} {
		c := newBranch(operation{Then: []string{`SELECT try_busy()`}}).with("one_phase", true)
		want(t, b, c, phase, 500, "")
		b.wantEffects(c, 0)
	}
	b.unwatched = false
	b.wantTimeouts("0 1s")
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
	_, err := db.Exec(distrustSearch)
	testkit.NoError(t, err)
	if changed := searchesAfterBranch(); first == "0" || second != first || changed == second {
		t.Errorf("the searches numbered %s, then %s, and %s after a function had changed", first, second, changed)
	}
}

// The cost of a branch must not grow with the number of functions, so a session reads them only once in a while.
func recentSearchesAreTrusted(t *testing.T, b *bank) {
	const functions = 500
	b.db.SetMaxOpenConns(1)
	b.exec(fmt.Sprintf(`DO $$ BEGIN FOR i IN 1..%d LOOP
		EXECUTE concat('CREATE FUNCTION unused', i, '() RETURNS int LANGUAGE sql AS ''SELECT 1'''); END LOOP; END $$`, functions))
	b.wantTimeouts("300ms 0")
	rowsRead := func() int {
		const read = `SELECT pg_stat_get_xact_tuples_returned('pg_proc'::regclass)
			+ pg_stat_get_xact_tuples_returned('pg_proc_oid_index'::regclass)`
		tx := b.begin(sql.LevelDefault)
		defer func() { _ = tx.Rollback() }()
		var before, after int
		testkit.NoError(t, tx.QueryRow(read).Scan(&before))
		if entered, err := callFunction(t.Context(), tx, "enter_watched", newBranch(operation{}).request("prepare")); !entered.Work {
			t.Fatalf("got %+v, %v; want work", entered, err)
		}
		testkit.NoError(t, tx.QueryRow(read).Scan(&after))
		return after - before
	}
	b.exec(trustSearch)
	trusting := rowsRead()
	b.exec(distrustSearch)
	if distrusting := rowsRead(); trusting >= functions || distrusting < functions {
		t.Fatalf("a branch read %d functions after a recent search, and %d after an old one", trusting, distrusting)
	}

	const now = `date_part('epoch', clock_timestamp())`
	began := b.value(`SELECT floor(` + now + `)::bigint`)
	b.wantTimeouts("300ms 0")
	b.wantValue("true", `SELECT (current_setting('assent.handlers_until')::float8 - 10 BETWEEN `+began+` AND `+now+`)::text`)
}

// A session may not know yet that a function has gained a handler. Its work must still not commit without that function's write.
func outdatedSearchesLoseNoWrite(t *testing.T, b *bank) {
	holder := b.as("postgres")
	b.db.SetMaxIdleConns(1) // all branches use one session, but a watcher could still connect
	b.exec(`CREATE FUNCTION try_busy() RETURNS void LANGUAGE plpgsql AS 'BEGIN END'`)
	want(t, b, newBranch(operation{Then: []string{`SELECT pg_sleep(0.4)`}}).with("one_phase", true), "prepare", 200, `"yes"`)
	b.exec(strings.Replace(swallowing, "CREATE FUNCTION", "CREATE OR REPLACE FUNCTION", 1), trustSearch)

	_, err := holder.begin(sql.LevelDefault).Exec(`LOCK busy`)
	testkit.NoError(t, err)
	c := newBranch(operation{Then: []string{`SELECT try_busy()`}}).with("one_phase", true)
	want(t, b, c, "prepare", 200, "55P03, retryable: "+pghandler.Caught)
	want(t, b, c, "do", 503, "is retried")
	b.wantEffects(c, 0)

	b.exec(distrustSearch)
	b.wantTimeouts("0 0")
}
