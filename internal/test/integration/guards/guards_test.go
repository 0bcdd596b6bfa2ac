//go:build integration

package guards

import (
	"context"
	"database/sql"
	"encoding/json"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/assent-tx/assent/internal/agent"
	"github.com/assent-tx/assent/internal/protocol/localcommit"
	"github.com/assent-tx/assent/internal/test/support/mysqltest"
	"github.com/assent-tx/assent/internal/test/support/pgtest"
	"github.com/assent-tx/assent/internal/test/support/testkit"
	"github.com/assent-tx/assent/participant"
)

func TestPostgreSQLGuards(t *testing.T) {
	t.Parallel()
	pg := pgtest.Start(t, "wal_writer_delay = 10s")
	e := &engine{kind: "postgres", driver: "pgx", check: localcommit.PostgreSQLCheck, placeholder: "$1", dialect: participant.PostgreSQL(), dsn: pg.DSN}
	e.admin = e.open(t, pg.DSN("postgres")+"&default_transaction_read_only=off")
	e.prepareOwn = func(ctx context.Context, t *testing.T, conn *sql.Conn, ticket string) {
		const enter = `SELECT assent_v1.begin_own(service, cluster, coalesce(identity, ''), token, transaction, branch, shards, timeout_ms)
			FROM json_to_record($1::text::json)
			AS ticket (service text, cluster text, identity text, token text, transaction text, branch bigint, shards bigint, timeout_ms bigint)`
		run(ctx, t, conn, `BEGIN`)
		var script string
		testkit.NoError(t, conn.QueryRowContext(ctx, enter, ticket).Scan(&script))
		run(ctx, t, conn, script)
	}
	newSessions := e.open(t, pg.DSN("postgres")) // one sees a change only after the others were signaled
	newSessions.SetMaxIdleConns(0)
	set := func(name, to string) func(*fixture) {
		return func(f *fixture) {
			exec(f.t, e.admin, `ALTER SYSTEM SET `+name+` = `+to, `SELECT pg_reload_conf()`)
			testkit.Await(f.t, name+" has changed", func() bool { return value(f.t, newSessions, `SHOW `+name) == to })
		}
	}
	t.Run("fsync", func(t *testing.T) { e.rejects(t, "fsync=off", isDurable, set("fsync", "off"), set("fsync", "on")) })
	t.Run("read-only", func(t *testing.T) {
		f, cause := e.newFixture(t), "read.only"
		for _, p := range paths { // one at a time, because the first failure closes all sessions, and new ones are rejected
			f.rejects([]path{p}, cause, set("default_transaction_read_only", "on"), set("default_transaction_read_only", "off"))
		}
	})
	t.Run("synchronous_commit", func(t *testing.T) { e.flushes(t, set("synchronous_commit", "off"), set("synchronous_commit", "on")) })
	t.Run("standby", func(t *testing.T) {
		hasty := *e
		hasty.dsn = func(database string) string { return pg.DSN(database) + "&synchronous_commit=local" }
		var stop func()
		hasty.rejects(t, "", isDurable, func(f *fixture) {
			testkit.NoError(t, pg.WaitFor(t.Context(), "absent"))
			stop = endWaits(t, e.admin)
		}, func(*fixture) {
			stop()
			testkit.NoError(t, pg.WaitFor(t.Context(), ""))
		})
	})
	t.Run("resubmission", e.rejectsResubmission)
	t.Run("orphans", e.endsOrphans)
	t.Run("marks", e.listsMarks)
	t.Run("identity", e.rejectsWithoutIdentity)
	t.Run("truncated", e.servesTruncatedTables)
	t.Run("recreated", e.servesRecreatedTables)
	for table, key := range map[string]string{"assent_outcome": "txn, branch", "assent_watermark": "shards, shard"} {
		t.Run("key of "+table, func(t *testing.T) {
			repair := `ALTER TABLE ` + table + ` ADD PRIMARY KEY (` + key + `)`
			e.rejectsIncomplete(t, func(f *fixture) {
				inBoth(`ALTER TABLE ` + table + ` DROP CONSTRAINT ` + table + `_pkey`)(f)
				f.wantStartToAdvise(repair)
			}, inBoth(repair))
		})
	}
	t.Run("key of the marks", func(t *testing.T) {
		readsMarks := func(p path) bool { return strings.HasPrefix(p.name, "check") || p.name == "evidence" }
		e.rejects(t, "TABLES_INCOMPLETE", readsMarks,
			func(f *fixture) {
				exec(f.t, f.agentDB, `ALTER TABLE assent_local.decision DROP CONSTRAINT decision_pkey`)
			},
			func(f *fixture) { exec(f.t, f.agentDB, `ALTER TABLE assent_local.decision ADD PRIMARY KEY (txn)`) })
	})
}

func TestMySQLGuards(t *testing.T) {
	t.Parallel()
	my := mysqltest.Start(t, mysqltest.Options{Binlog: true})
	e := &engine{kind: "mysql", driver: "mysql", check: localcommit.MySQLCheck, placeholder: "?", dialect: participant.MySQL(), dsn: my.DSN}
	e.admin = my.Open(t, "")
	semiSync := "rpl_semi_sync_master_"
	if !my.MariaDB {
		semiSync, e.prepareOwn = "rpl_semi_sync_source_", prepareOwnXA
		exec(t, e.admin, `INSTALL PLUGIN rpl_semi_sync_source SONAME 'semisync_source.so'`)
	}
	set := func(assignment string) func(*fixture) {
		return func(f *fixture) { exec(f.t, e.admin, `SET GLOBAL `+assignment) }
	}
	const flushLog = "innodb_flush_log_at_trx_commit"
	t.Run(flushLog, func(t *testing.T) { e.rejects(t, flushLog+"=2", isDurable, set(flushLog+" = 2"), set(flushLog+" = 1")) })
	t.Run("sync_binlog", func(t *testing.T) {
		e.rejects(t, "sync_binlog=0", isDurable, set("sync_binlog = 0"), set("sync_binlog = 1"))
	})
	t.Run("read-only", func(t *testing.T) {
		e.rejects(t, "read-only", everyPath, set("read_only = ON"), set("read_only = OFF"))
	})
	t.Run("replica", func(t *testing.T) {
		exec(t, e.admin, `SET GLOBAL `+semiSync+`timeout = 3600000`)
		const waiting = `SELECT count(*) FROM information_schema.processlist WHERE state LIKE '%semi-sync ACK%'`
		e.waits(t, waiting, set(semiSync+"enabled = ON"), set(semiSync+"enabled = OFF"))
	})
	t.Run("resubmission", e.rejectsResubmission)
	t.Run("orphans", e.endsOrphans)
	t.Run("identity", e.rejectsWithoutIdentity)
	t.Run("truncated", e.servesTruncatedTables)
	t.Run("recreated", e.servesRecreatedTables)
	t.Run("marks", e.listsMarks)
	t.Run("dump", e.waitsForDump)
	t.Run("rebuilt", e.servesRebuiltTables)
	t.Run("key", func(t *testing.T) {
		f := e.newFixture(t)
		exec(t, f.agentDB, `ALTER TABLE assent_outcome DROP PRIMARY KEY`)
		f.wantStartToAdvise(`ALTER TABLE assent_outcome ADD PRIMARY KEY (txn, branch)`)
	})
	t.Run("one statement in each request", func(t *testing.T) {
		single := *e
		single.flags = []string{"--no-multi-statements"}
		single.rejects(t, flushLog+"=2", isDurable, set(flushLog+" = 2"), set(flushLog+" = 1"))
	})
}

// endWaits ends every session that waits for a standby, so a path that waits fails, and one that does not responds.
func endWaits(t *testing.T, admin *sql.DB) (stop func()) {
	ctx, cancel := context.WithCancel(t.Context())
	var running sync.WaitGroup
	running.Go(func() {
		for tick := time.Tick(5 * time.Millisecond); ctx.Err() == nil; <-tick {
			_, _ = admin.Exec(`SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE wait_event = 'SyncRep'`)
		}
	})
	return func() {
		cancel()
		running.Wait()
	}
}

func run(ctx context.Context, t *testing.T, conn *sql.Conn, statements ...string) {
	for _, statement := range statements {
		_, err := conn.ExecContext(ctx, statement)
		testkit.NoError(t, err)
	}
}

func prepareOwnXA(ctx context.Context, t *testing.T, conn *sql.Conn, ticket string) {
	var reply []byte
	var script struct{ Enter, Prepare []string }
	testkit.NoError(t, conn.QueryRowContext(ctx, `CALL assent_v1_begin_own(?, 'READ COMMITTED')`, ticket).Scan(&reply))
	testkit.NoError(t, json.Unmarshal(reply, &script))
	run(ctx, t, conn, append(script.Enter, script.Prepare...)...)
}

func everyPath(path) bool   { return true }
func isDurable(p path) bool { return !p.onlyReads }

func (e *engine) pathsThat(applies func(path) bool) []path {
	return slices.DeleteFunc(slices.Clone(paths), func(p path) bool { return !applies(p) || p.own && e.prepareOwn == nil })
}

// arranged returns the call of each path.
func (f *fixture) arranged(list []path) []call {
	calls := make([]call, len(list))
	for i, p := range list {
		calls[i] = p.arrange(f)
	}
	return calls
}

func (f *fixture) wantResponse(p path, send call) {
	if got := f.response(send); !slices.Contains(strings.Split(p.want, " or "), got) {
		f.t.Errorf("%s: response = %s, want %s", p.name, got, p.want)
	}
}

func (e *engine) rejects(t *testing.T, cause string, applies func(path) bool, begin, end func(*fixture)) {
	e.newFixture(t).rejects(e.pathsThat(applies), cause, begin, end)
}

// rejects checks that no path responds between begin and end, that each names the cause, and that all then recover.
func (f *fixture) rejects(list []path, cause string, begin, end func(*fixture)) {
	t, calls := f.t, f.arranged(list)
	begin(f)
	for i, p := range list {
		got, err := calls[i](t.Context())
		if err == nil {
			t.Errorf("%s: responded with %s", p.name, got)
		} else if !regexp.MustCompile(cause).MatchString(fmt.Sprint(participant.Diagnose(err))) {
			t.Errorf("%s: the diagnosis of %q lacks %q", p.name, err, cause)
		}
	}
	end(f)
	for i, p := range list {
		f.wantResponse(p, calls[i])
	}
}

// rejectsIncomplete is rejects for the states of a restore, in which the calls must also write nothing.
func (e *engine) rejectsIncomplete(t *testing.T, begin, end func(*fixture)) {
	var before string
	e.rejects(t, "TABLES_INCOMPLETE", func(p path) bool { return !p.holdsLocks && !p.marks }, func(f *fixture) {
		begin(f)
		before = f.contents()
	}, func(f *fixture) {
		if after := f.contents(); after != before {
			t.Errorf("the row counts have changed from %s to %s", before, after)
		}
		end(f)
	})
}

// rejectsWithoutIdentity is a restore that has created the keys before the rows.
func (e *engine) rejectsWithoutIdentity(t *testing.T) {
	e.rejectsIncomplete(t, (*fixture).recreateWatermarks, func(f *fixture) {
		inBoth(`DROP TABLE assent_watermark`)(f)
		inBoth(`ALTER TABLE loaded RENAME TO assent_watermark`)(f)
	})
}

// recreateWatermarks puts an empty table in the place of assent_watermark, which becomes "loaded".
func (f *fixture) recreateWatermarks() {
	like := "(LIKE loaded INCLUDING ALL)"
	if f.kind == "mysql" {
		like = "LIKE loaded"
		f.awaitNextSecond()
	}
	inBoth(`ALTER TABLE assent_watermark RENAME TO loaded`)(f)
	inBoth(`CREATE TABLE assent_watermark ` + like)(f)
}

// servesRecreatedTables is a test suite that drops and creates the tables. Whatever creates them may store a new identity.
func (e *engine) servesRecreatedTables(t *testing.T) {
	lenient := *e
	lenient.flags, lenient.allowRecreated = []string{"--allow-recreated-tables"}, true
	f := lenient.newFixture(t)
	f.recreateWatermarks()
	f.wantAllButMarks()
	inBoth(`INSERT INTO assent_watermark SELECT shards, shard, 'another' FROM loaded WHERE shards = -3`)(f)
	f.wantAllButMarks()
}

// servesTruncatedTables is a test suite that empties every table between its tests.
func (e *engine) servesTruncatedTables(t *testing.T) {
	f := e.newFixture(t)
	for _, table := range []string{"assent_outcome", "assent_watermark", "assent_cluster"} {
		inBoth(`TRUNCATE TABLE ` + table)(f)
	}
	f.wantAllButMarks()
}

// wantAllButMarks checks that branches and actions work without the identity. Marks have always needed it.
func (f *fixture) wantAllButMarks() {
	t := f.t
	completes := []string{ // these leave no branch prepared, which would now block the next one
		"one phase", "commit", "rollback", "status", "listing", "one phase in a group", "confirm in a group", "handler's commit", "undo",
	}
	for _, p := range f.pathsThat(func(p path) bool { return slices.Contains(completes, p.name) }) {
		f.wantResponse(p, p.arrange(f))
	}
	if got, err := check(f, f.branch("write"))(t.Context()); !strings.Contains(fmt.Sprint(participant.Diagnose(err)), "TABLES_INCOMPLETE") {
		t.Errorf("check: response = %s, %v; want TABLES_INCOMPLETE", got, err)
	}
	if got, err := evidenceOfMark(f)(t.Context()); err == nil {
		t.Errorf("evidence: responded with %s", got)
	}
}

func inBoth(statement string) func(*fixture) {
	return func(f *fixture) {
		exec(f.t, f.agentDB, statement)
		exec(f.t, f.serviceDB, statement)
	}
}

func (f *fixture) contents() string {
	marks := map[string]string{"postgres": "assent_local.decision", "mysql": "assent_v1_decision"}[f.kind]
	var counts []string
	for _, table := range []string{"effect", "assent_outcome", "assent_watermark", marks} {
		counts = append(counts, value(f.t, f.agentDB, `SELECT count(*) FROM `+table))
	}
	for _, rows := range []string{"assent_outcome", "assent_outcome WHERE state = 'prepared'", "assent_action WHERE state = 'committed'"} {
		counts = append(counts, value(f.t, f.serviceDB, `SELECT count(*) FROM `+rows))
	}
	return fmt.Sprint(counts)
}

// wantStartToAdvise checks that a starting agent waits, since a restore may still be running.
func (f *fixture) wantStartToAdvise(repair string) {
	_, err := f.openAgent()
	if _, waits := errors.AsType[*agent.UnreachableError](err); !waits || !strings.Contains(err.Error(), repair) {
		f.t.Errorf("start: error = %v; want it to wait, and to advise %s", err, repair)
	}
}

// waits checks that each path waits for a standby that never connects. The query counts the sessions that do.
func (e *engine) waits(t *testing.T, waiting string, require, release func(*fixture)) {
	f := e.newFixture(t)
	for _, p := range e.pathsThat(isDurable) {
		send, done := p.arrange(f), make(chan struct{})
		require(f)
		go func() {
			defer close(done)
			for _, err := send(t.Context()); err != nil && t.Context().Err() == nil; { // the change of the setting may fail a call
				_, err = send(t.Context())
			}
		}()
		testkit.Await(t, p.name+" waits", func() bool {
			select {
			case <-done:
				t.Errorf("%s: responded without the standby", p.name)
				return true
			default:
				return value(t, e.admin, waiting) != "0"
			}
		})
		release(f)
		<-done
		f.wantResponse(p, send)
	}
}

// flushes checks that each path syncs PostgreSQL's log, although the server no longer does so by default.
func (e *engine) flushes(t *testing.T, begin, end func(*fixture)) {
	f, list := e.newFixture(t), e.pathsThat(isDurable)
	calls := f.arranged(list)
	begin(f)
	defer end(f)
	for i, p := range list {
		before := value(t, e.admin, `SELECT pg_current_wal_insert_lsn()`)
		f.wantResponse(p, calls[i])
		if value(t, e.admin, `SELECT pg_current_wal_flush_lsn() > '`+before+`'`) != "true" {
			t.Errorf("%s: responded before the log was synced", p.name)
		}
	}
}
