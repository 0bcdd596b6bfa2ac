//go:build integration

package guards

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/assent-tx/assent/internal/protocol/evidence"
	"github.com/assent-tx/assent/internal/protocol/localcommit"
	"github.com/assent-tx/assent/internal/protocol/txnid"
	"github.com/assent-tx/assent/internal/test/support/testkit"
	"github.com/assent-tx/assent/participant"
)

// listsMarks checks what a restored coordinator compares with its backup.
func (e *engine) listsMarks(t *testing.T) {
	f := e.withAgent(t, "bank")
	yes, no, open := f.branch("write"), f.branch("write"), f.branch("write")
	testkit.NoError(t, f.mark(t.Context(), yes))
	f.response(check(f, no))
	tx, err := f.beginMarked(t.Context(), open)
	testkit.NoError(t, err)
	t.Cleanup(func() { _ = tx.Rollback() })
	for after, want := range map[string][]evidence.Mark{
		txnid.Floor(0).String(): {{Transaction: yes.Transaction, Scope: localcommit.Scope("bank", token)}},
		yes.Transaction:         {},
	} {
		report, err := evidence.Of(f.agent)(t.Context(), "", evidence.Request{MarksAfter: after})
		if err != nil || report.Marks == nil || !slices.Equal(report.Marks, want) {
			t.Errorf("the marks after %s are %#v, %v; want %v", after, report.Marks, err, want)
		}
	}
}

var agentTables = []string{"assent_cluster", "assent_outcome", "assent_v1_decision", "assent_watermark"}

// awaitNextSecond is needed because MySQL and MariaDB record a table's creation in whole seconds.
func (f *fixture) awaitNextSecond() {
	now := value(f.t, f.admin, `SELECT now()`)
	testkit.Await(f.t, "the next second has begun", func() bool {
		return value(f.t, f.admin, `SELECT now(3) - INTERVAL 0.1 SECOND`)[:len(now)] > now
	})
}

// reload replaces tables as a MySQL dump does.
func (f *fixture) reload(tables ...string) {
	for _, table := range tables {
		exec(f.t, f.agentDB, `CREATE TABLE a_dump LIKE `+table, `INSERT INTO a_dump SELECT * FROM `+table, `DROP TABLE `+table,
			`CREATE TABLE `+table+` LIKE a_dump`, `INSERT INTO `+table+` SELECT * FROM a_dump`, `DROP TABLE a_dump`)
	}
}

// waitsForDump loads a dump over the tables, and holds it before the application's.
func (e *engine) waitsForDump(t *testing.T) {
	f := e.newFixture(t)
	exec(t, f.agentDB, `CREATE TABLE _migrations (id int)`) // a dump has it first, although a collation may sort it last
	ofService := regexp.MustCompile(`^(handler|action|undo)`)
	list := e.pathsThat(func(p path) bool { return !p.holdsLocks && !p.marks && !ofService.MatchString(p.name) })
	f.rejects(list, "TABLES_INCOMPLETE.*effect", func(f *fixture) {
		// The load waits for a prepared branch, which must therefore still end.
		end := ends("write", commit)(f)
		f.awaitNextSecond()
		f.reload(agentTables[0])
		if _, err := listing(f.agent)(t.Context()); err == nil {
			t.Error("the load is not noticed at its first table")
		}
		const count = `SELECT count(*) FROM effect`
		before := value(t, f.agentDB, count)
		testkit.Await(t, "the prepared branch has committed", func() bool {
			_, _ = end(t.Context())
			return value(t, f.agentDB, count) != before
		})
		f.reload(agentTables[1:]...)
	}, func(f *fixture) { f.reload("effect") })
}

// servesRebuiltTables has the other ways in which the tables get a new creation time.
func (e *engine) servesRebuiltTables(t *testing.T) {
	f := e.newFixture(t)
	wantVote := func(after string) {
		send := votes("hold")(f)
		if _, err := send(t.Context()); err != nil && strings.Contains(fmt.Sprint(participant.Diagnose(err)), "TABLES_INCOMPLETE") {
			t.Fatalf("after %s: %v", after, err)
		}
		f.response(send)
	}
	for _, statement := range []string{`ALTER TABLE %s COMMENT 'changed'`, `OPTIMIZE TABLE %s`, `ALTER TABLE %s FORCE, ALGORITHM = COPY`} {
		f.awaitNextSecond()
		for _, table := range agentTables {
			exec(t, f.agentDB, fmt.Sprintf(statement, table))
		}
		wantVote(statement)
	}
	f.awaitNextSecond()
	exec(t, e.admin, `SET GLOBAL server_id = @@server_id + 1`)
	f.reload(agentTables...)
	wantVote("a failover to a replica, which has created and filled its own tables")
}
