//go:build integration

package sdksql_test

import (
	"testing"

	"github.com/assent-tx/assent/internal/test/support/testkit"
)

// wantEveryCallRejected includes the calls of a branch that has committed.
func (b *bank) wantEveryCallRejected(committed branch, cause string) {
	for _, phase := range []string{"prepare", "status", "commit", "rollback", "do", "undo"} {
		for _, c := range []branch{committed, newBranch(operation{}), newBranch(operation{Refuse: true})} {
			want(b.t, b, c, phase, 503, cause)
		}
	}
}

func (b *bank) committed() branch {
	c := newBranch(operation{})
	want(b.t, b, c, "prepare", 200, "yes")
	want(b.t, b, c, "commit", 200, "committed")
	return c
}

func loadingDump(t *testing.T, b *bank) {
	c := b.committed()
	b.agent()
	for table, key := range map[string]string{
		"assent_outcome": "txn, branch", "assent_action": "txn, branch", "assent_watermark": "shards, shard", "assent_cluster": "one",
	} {
		repair := `ALTER TABLE ` + table + ` ADD PRIMARY KEY (` + key + `)`
		b.exec(`ALTER TABLE ` + table + ` DROP CONSTRAINT ` + table + `_pkey`)
		b.wantEveryCallRejected(c, repair)
		_, err := b.enterOwn(b.newTicket())
		wantState(t, err, "AS005", repair)
		_, err = b.db.Exec(`SELECT assent_v1.setup('{"service":"bank"}')`)
		wantState(t, err, "AS005", repair)
		b.wantValue("1", `SELECT (SELECT count(*) FROM assent_outcome) + (SELECT count(*) FROM assent_action)`)
		b.exec(repair)
	}
	want(t, b, c, "status", 200, "committed")
}

func fsyncTurnedOff(t *testing.T, b *bank) {
	setFsync := func(to string) {
		b.exec(`ALTER SYSTEM SET fsync = `+to, `SELECT pg_reload_conf()`)
		var got string
		var err error
		if !testkit.Poll(func() bool {
			got, err = b.server.Query(t.Context(), b.name, `SHOW fsync`) // a new session sees it only after the others were signaled
			return got == to
		}) {
			t.Fatalf("fsync = %q, %v; want %s", got, err, to)
		}
	}
	c, prepared := b.committed(), newBranch(operation{})
	want(t, b, prepared, "prepare", 200, "yes")
	setFsync("off")
	func() {
		defer setFsync("on")
		want(t, b, prepared, "commit", 503, "fsync=off")
		b.wantValue("0", `SELECT count(*) FROM pg_prepared_xacts WHERE database = current_database()`)
		b.wantEveryCallRejected(c, "fsync=off")
	}()
	want(t, b, prepared, "commit", 200, "committed")
}
