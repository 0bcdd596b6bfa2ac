//go:build integration

package sdksql_test

import (
	"database/sql"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/assent-tx/assent/internal/test/compat"
	"github.com/assent-tx/assent/internal/test/support/pgtest"
	"github.com/assent-tx/assent/internal/test/support/testkit"
)

// observeOwn runs setup, and enters a branch. It returns the error, or else the outcome rows and the settings.
// Everything is then rolled back.
func (b *bank) observeOwn(ticket branch, setup string) (observed string) {
	b.t.Helper()
	tx := b.begin(sql.LevelDefault)
	defer func() { _ = tx.Rollback() }()
	if _, err := tx.Exec(setup); err != nil {
		b.t.Fatalf("%s: %v", setup, err)
	}
	if _, err := b.enter(tx, ticket); err != nil {
		return err.Error()
	}
	testkit.NoError(b.t, tx.QueryRow(`SELECT concat_ws(' ', (SELECT jsonb_agg(to_jsonb(o) - 'updated_ms') FROM assent_outcome o WHERE state = 'committed'),
		current_setting('assent.role'), current_setting('lock_timeout'), current_setting('statement_timeout'),
		current_setting('idle_in_transaction_session_timeout'), (SELECT count(*) || ' guard' FROM pg_cursors WHERE is_holdable))`).Scan(&observed))
	return observed
}

// The previous release's SDKs call today's entry, so it must keep its effects and errors.
func entryAgreesWithThePreviousRelease(t *testing.T, b *bank) {
	previous := newBankWith(t, b.server, releasedScript(t, compat.Previous))
	previous.exec(`UPDATE assent_watermark SET forgotten = '` + b.identity + `' WHERE shards = -3`)
	ticket, refused := b.newTicket(), b.newTicket()
	wantVote(t, b.agent(), refused, "no") // also binds the database
	wantVote(t, previous.agent(), refused, "no")

	const entered = "1 guard"
	for _, test := range []struct {
		ticket      branch
		setup, want string
	}{
		{ticket, ``, "1min 61s 1min"},
		{refused, ``, "has ended"},
		{ticket.with("timeout_ms", 0), ``, "1s 2s 1s"},
		{ticket.with("timeout_ms", int64(1<<40)), ``, "1h 3601s 1h"},
		{ticket.with("identity", ""), ``, entered},
		{ticket.with("identity", "other"), ``, "other data"},
		{refused.with("identity", "other"), ``, "other data"},
		{ticket.with("cluster", strings.Repeat("a", 32)), ``, "another coordinator"},
		{ticket.with("service", "other"), ``, "its agent has not run here"},
		{ticket.with("token", ""), ``, entered},
		{ticket.with("token", "00000001-00"), ``, "restored from a backup"},
		{ticket.with("token", "00000003-00"), ``, entered},
		{ticket.with("shards", 4096).with("shard", 4), ``, entered},
		{ticket, `SET LOCAL lock_timeout = 1001; SET LOCAL statement_timeout = '1d'; SET LOCAL idle_in_transaction_session_timeout = '50s'`, "1001ms 61s 50s"},
		{ticket, `SET LOCAL statement_timeout = '30s'`, "1min 30s 1min"},
		{ticket, `SET TRANSACTION ISOLATION LEVEL SERIALIZABLE`, entered},
		{ticket, `SET TRANSACTION READ ONLY`, "connect to the primary"},
		{ticket, `SET LOCAL search_path = ''`, "not the database"},
		{ticket, `GRANT SELECT ON assent_cluster, assent_watermark TO pg_monitor; SET LOCAL ROLE pg_monitor`, "permission denied"},
		{ticket, `DELETE FROM assent_cluster`, entered},
		{ticket, `DELETE FROM assent_watermark WHERE shards = -3`, "other data"},
		{ticket, `UPDATE assent_watermark SET forgotten = 'dropped' WHERE shards = -6`, "GRANT dropped"},
		{ticket, `UPDATE assent_watermark SET forgotten = 'pg_monitor' WHERE shards = -6`, "pg_monitor 1min"},
		{ticket, `INSERT INTO assent_watermark VALUES (3, 1, 'f')`, "has ended"},
		{ticket, `INSERT INTO assent_watermark SELECT 3, s + n, 'f' FROM assent_v1.first_scope('bank') s, generate_series(0, 2) n
			WHERE mod(s + n, 3) = 1`, "has ended"},
		{ticket, `INSERT INTO assent_watermark VALUES (3, 1, '0'), (3, 0, 'f'), (3, 2, 'f'), (2, 1, 'f'), (-2, 1, 'f')`, entered},
		{ticket, `ALTER TABLE assent_outcome REPLICA IDENTITY FULL`, entered},
		{ticket, `DROP TABLE assent_action`, entered},
		{ticket, `DROP TABLE assent_outcome`, `"assent_outcome" does not exist`},
		{ticket, `DROP TABLE assent_watermark`, `"assent_watermark" does not exist`},
		{ticket, `DROP TABLE assent_cluster`, `"assent_cluster" does not exist`},
		// An index with the key's usual name exists, but belongs to another table.
		{ticket, `ALTER TABLE assent_watermark RENAME TO previous; CREATE TABLE assent_watermark AS TABLE previous`, "TABLES_INCOMPLETE"},
	} {
		want := previous.observeOwn(test.ticket, test.setup)
		if got := b.observeOwn(test.ticket, test.setup); got != want || !strings.Contains(got, test.want) {
			t.Errorf("with %v after %q, got\n%s\nwant %q and\n%s", test.ticket, test.setup, got, test.want, want)
		}
	}

	for name, values := range map[string][]any{
		"transaction": {nil, "", "x'", "01900000-0000-4004-8000-000000000000"}, "cluster": {nil, "", "x'"}, "branch": {nil, 0, int64(1 << 32)},
		"shards": {nil, 0, 4097}, "service": {nil}, "identity": {nil}, "token": {nil}, "timeout_ms": {nil},
	} {
		for _, value := range values {
			_, err := b.enterOwn(ticket.with(name, value))
			wantState(t, err, "AS005", "ticket")
		}
	}
}

// Each further function would cost a branch more than its insert, and no other test would notice.
func entryCallsNothingElse(t *testing.T, b *bank) {
	wantVote(t, b.agent(), b.newTicket(), "no")
	for _, setup := range []string{``, `SET TRANSACTION ISOLATION LEVEL SERIALIZABLE; SET lock_timeout = '2s'`} {
		tx := b.as("postgres").begin(sql.LevelDefault)
		testkit.Must(tx.Exec(`SET track_functions = pl; ` + setup))
		testkit.Must(b.enter(tx, b.newTicket()))
		testkit.Must(tx.Exec(`CALL assent_v1.end_work()`))
		var calls string
		testkit.NoError(t, tx.QueryRow(`SELECT string_agg(concat(funcname, calls), ' ' ORDER BY funcname) FROM pg_stat_xact_user_functions`).Scan(&calls))
		if calls != "begin_own1 end_work1" {
			t.Errorf("after %q, the calls are %s", setup, calls)
		}
	}
}

func entryChecksTheServer(t *testing.T, _ *bank) {
	b := newBank(t, pgtest.Start(t))
	b.exec(`INSERT INTO assent_watermark VALUES (-6, assent_v1.first_scope('bank'), current_user)`) // as an agent would
	_ = b.mustEnterOwn(b.newTicket()).Rollback()
	for _, setting := range []string{"fsync=off", "max_prepared_transactions = 0"} {
		b.exec(`ALTER SYSTEM RESET ALL`, `ALTER SYSTEM SET `+setting)
		b.server.Shutdown()
		if err := b.server.Restart(); err != nil {
			t.Fatal(err)
		}
		b.db = b.connect(b.server.DSN(b.name))
		_, err := b.enterOwn(b.newTicket())
		wantState(t, err, "AS005", setting)
	}
}

// A snapshot from before the deletion of a tombstone does not show the watermark that has replaced the tombstone.
func entryRejectsAnOldSnapshot(t *testing.T, b *bank) {
	past := time.Now().Add(-time.Hour)
	ticket := b.newTicket().with("transaction", idAt(past))
	wantVote(t, b.agent(), ticket, "no")
	tx := b.begin(sql.LevelRepeatableRead)
	testkit.Must(tx.Exec(`SELECT 1`))
	want(t, b, b.newTicket().with("forgotten_below", idAt(past.Add(time.Minute))), "commit", 404, "")
	b.wantValue("0", `SELECT count(*) FROM assent_outcome`)
	_, err := b.enter(tx, ticket)
	wantState(t, err, "40001", "")
}

// Deferred triggers see the work's settings, and the PREPARE those of the entry, even if the session has set a role.
func sealRestoresTheSession(t *testing.T, b *bank) {
	const settings = `concat_ws(' ', session_user, current_user, current_setting('search_path'), current_setting('synchronous_commit'),
		current_setting('client_min_messages') <> 'error')`
	b.exec(`CREATE ROLE seal_agent LOGIN`, `CREATE ROLE seal_tenant`, `CREATE TABLE seen (settings text)`,
		`GRANT ALL ON ALL TABLES IN SCHEMA public TO seal_agent, seal_tenant`,
		`CREATE FUNCTION note() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN INSERT INTO public.seen SELECT `+settings+`; RETURN NULL; END $$`,
		`CREATE CONSTRAINT TRIGGER note AFTER INSERT ON effect INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION note()`)
	p := b.as("seal_agent").agent()
	for _, change := range []string{
		`ROLE seal_tenant`, `SESSION AUTHORIZATION seal_tenant`, `search_path = ''`, `synchronous_commit = off`, `client_min_messages = error`,
	} {
		ticket, tx := b.newTicket(), b.begin(sql.LevelDefault)
		show := func() (now string) {
			testkit.NoError(t, tx.QueryRow(`SELECT `+settings).Scan(&now))
			return now
		}
		testkit.Must(tx.Exec(`SET LOCAL ROLE seal_agent`))
		before := show()
		w := testkit.Must(b.enter(tx, ticket))
		testkit.Must(tx.Exec(`INSERT INTO effect VALUES ('m'); SET LOCAL ` + change))
		during := show()
		last := strings.LastIndex(w.script, "; ")
		testkit.Must(tx.Exec(w.script[:last]))
		if after := show(); after != before || during == before {
			t.Errorf("with %s, the settings went from %q through %q to %q", change, before, during, after)
		}
		ownWork{tx, w.script[last+2:]}.mustPrepare(t)
		wantVote(t, p, ticket, "yes")
		want(t, p.p.Handler(), ticket, "commit", 200, "committed")
		b.wantValue(during, `DELETE FROM seen RETURNING settings`)
	}
}

func sealChecksTheSteps(t *testing.T, b *bank) {
	const count = `SELECT set_config('assent.steps', (coalesce(nullif(current_setting('assent.steps', true), ''), '0')::int + 1)::text, true);`
	p := b.agent()
	for _, test := range []struct {
		work  string
		steps int
		state string
	}{
		{count + count, 2, ""},
		{count + count, 1, ""},
		{count + `SAVEPOINT s;` + count + `ROLLBACK TO s`, 2, "AS007"},
		{`SAVEPOINT s;` + count + `ROLLBACK TO s`, 1, "AS007"},
		{count + `ROLLBACK`, 1, "AS002"},
	} {
		ticket := b.newTicket()
		w := b.mustEnterOwn(ticket)
		testkit.Must(w.Exec(test.work))
		w.script = fmt.Sprintf("CALL assent_v1.check_steps(%d); %s", test.steps, w.script)
		if test.state == "" {
			w.mustPrepare(t)
			wantVote(t, p, ticket, "yes")
		} else {
			wantState(t, w.prepare(), test.state, "")
			wantVote(t, p, ticket, "no")
		}
		want(t, p.p.Handler(), ticket.with("token", "00000002-01"), "rollback", 200, "rolled_back")
	}
}

// With one server session for all clients, state left by one branch would break the next.
func ownBehindAPooler(t *testing.T, b *bank) {
	p := b.agent()
	b.db = b.connect(b.server.Bouncer(t, "pool_mode = transaction", "default_pool_size = 1").DSN(b.name) + "&default_query_exec_mode=exec")
	for range 2 {
		wantState(t, b.mustEnterOwn(b.newTicket()).Commit(), "AS001", "must not commit")
		ticket := b.newTicket()
		b.mustEnterOwn(ticket).mustPrepare(t)
		b.wantValue("0 000", `SELECT concat(count(*) FILTER (WHERE is_holdable), ' ', current_setting('assent.branch'), current_setting('lock_timeout'),
			current_setting('statement_timeout'), current_setting('idle_in_transaction_session_timeout')) FROM pg_cursors`)
		wantVote(t, p, ticket, "yes")
		want(t, p.p.Handler(), ticket, "commit", 200, "committed")
		b.wantEffects(ticket, 1)
	}
}

func ownOnAStandby(t *testing.T, _ *bank) {
	b := newBank(t, pgtest.Start(t))
	b.agent()
	b.db = b.connect(b.server.Standby(t).DSN(b.name))
	_, err := b.enterOwn(b.newTicket())
	wantState(t, err, "25006", "connect to the primary")
}
