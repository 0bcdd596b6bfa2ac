//go:build integration

package sdksql_test

import (
	"database/sql"
	"os/exec"
	"testing"

	"github.com/assent-tx/assent/internal/test/support/pgtest"
	"github.com/assent-tx/assent/internal/test/support/testkit"
	sdksql "github.com/assent-tx/assent/sdk/sql"
)

// currentRevision is the first release whose functions are today's. It is empty until there is one.
const currentRevision = "725f5807"

// earlierRevisions has the first release of each earlier revision.
var earlierRevisions = []string{"d9ccf9b", "8260a213", "693effde", "292c6129", "776d22f6", "260a4211", "9383e7b8", "122d8cf3"}

const (
	// definitions describes all routines and who may run them, without their comments.
	definitions = `SELECT md5(string_agg(concat(regexp_replace(pg_get_functiondef(oid), '\s*--[^\n]*', '', 'g'),
		has_function_privilege('pg_monitor', oid, 'EXECUTE')), '' ORDER BY proname)) FROM pg_proc WHERE pronamespace = 'assent_v1'::regnamespace`
	// rowVersions changes whenever a routine is written, even with the same definition.
	rowVersions = `SELECT string_agg(xmin::text, ' ' ORDER BY proname) FROM pg_proc WHERE pronamespace = 'assent_v1'::regnamespace`
)

// releasedScript returns a release's postgres.sql.
func releasedScript(t *testing.T, release string) string {
	out, err := exec.CommandContext(t.Context(), "git", "show", release+":./postgres.sql").CombinedOutput()
	if err != nil {
		t.Fatalf("this test reads commit %s; in a shallow clone, run git fetch --unshallow: %v: %s", release, err, out)
	}
	return string(out)
}

func TestUpgradeFromReleasesOnPostgreSQL(t *testing.T) {
	server := pgtest.Start(t)
	today, latest := newBank(t, server), sdksql.PostgreSQL
	if currentRevision != "" {
		latest = releasedScript(t, currentRevision)
	}
	today.exec(`CREATE ROLE visitor LOGIN`)
	wanted, untouched := today.value(definitions), today.value(rowVersions)

	t.Run("current revision", func(t *testing.T) {
		b := newBankWith(t, server, latest)
		if b.value(definitions) != wanted {
			t.Fatal("a function has changed, so it needs a new revision: see docs/internals/formats.md")
		}
		before := b.value(rowVersions)
		b.as("visitor").exec(sdksql.PostgreSQL)
		b.exec(sdksql.PostgreSQL)
		b.wantValue(before, rowVersions)
	})
	t.Run("later revision", func(t *testing.T) {
		b := newBank(t, server)
		b.exec(`CREATE OR REPLACE FUNCTION assent_v1.status(request text) RETURNS text LANGUAGE sql AS $$ SELECT 'later' $$`, sdksql.PostgreSQL)
		b.wantValue("later", `SELECT assent_v1.status('')`)
	})

	scripts := []string{latest}
	for _, release := range earlierRevisions {
		script := releasedScript(t, release)
		scripts = append(scripts, script)
		t.Run(release, func(t *testing.T) {
			b := newBankWith(t, server, script)
			restored := newBank(t, server)
			// pg_restore --clean of the release's dump has this effect: it keeps the functions that the dump lacks.
			restored.exec(b.value(`SELECT string_agg(pg_get_functiondef(oid), ';') FROM pg_proc WHERE pronamespace = 'assent_v1'::regnamespace`),
				sdksql.PostgreSQL)
			restored.wantValue(wanted, definitions)

			upgradeWithOpenWork(t, b)
			b.wantValue(wanted, definitions)
		})
	}

	// An older SDK runs its own script whenever it starts.
	today.exec(scripts...)
	today.as("visitor").exec(scripts...)
	today.wantValue(untouched, rowVersions)
}

// upgradeWithOpenWork replaces outdated functions while branches are at every stage, and then ends those branches.
func upgradeWithOpenWork(t *testing.T, b *bank) {
	b.unwatched = true
	agent, committed := b.agent(), b.committed()
	prepared, refused, done := newBranch(operation{}), newBranch(operation{Refuse: true}), newBranch(operation{})
	want(t, b, prepared, "prepare", 200, `"yes"`)
	want(t, b, refused, "prepare", 200, "insufficient")
	want(t, b, done, "do", 200, "")
	running, work := newBranch(operation{}), b.begin(sql.LevelDefault)
	testkit.Must(callFunction(t.Context(), work, "enter", running.request("prepare")))
	ticket := b.newTicket()
	prepareOwn := b.startReleasedOwn(ticket)

	before := b.value(rowVersions)
	b.exec(`GRANT CREATE ON SCHEMA assent_v1 TO visitor`)
	_, err := b.as("visitor").db.Exec(sdksql.PostgreSQL)
	wantState(t, err, "42501", "missing or outdated")
	b.wantValue(before, rowVersions)
	b.exec(sdksql.PostgreSQL)

	prepare(t, work)
	prepareOwn()
	wantVote(t, agent, ticket, "yes")
	want(t, agent.p.Handler(), ticket, "commit", 200, "committed")
	for _, c := range []branch{committed, prepared, running} {
		want(t, b, c, "prepare", 200, `"yes"`)
		want(t, b, c, "commit", 200, "committed")
	}
	want(t, b, refused, "prepare", 200, "insufficient")
	want(t, b, done, "undo", 200, "")
	b.unwatched = false
	for _, c := range []branch{committed, prepared, ticket, b.committed()} {
		b.wantEffects(c, 1)
	}
	b.wantEffects(done, 0)
}

// startReleasedOwn begins an own branch on a release's functions, and returns what is left to do after the upgrade. The SDKs
// that call enter_own do not work with today's functions, so their branch is prepared at once.
func (b *bank) startReleasedOwn(ticket branch) (prepare func()) {
	if b.value(`SELECT count(*) FROM pg_proc WHERE proname = 'begin_own'`) != "0" {
		w := b.mustEnterOwn(ticket)
		return func() { w.mustPrepare(b.t) }
	}
	tx := b.begin(sql.LevelDefault)
	testkit.Must(callFunction(b.t.Context(), tx, "enter_own", encode(ticket)))
	testkit.Must(tx.Exec(`INSERT INTO effect VALUES ($1)`, ticket["transaction"]))
	ownWork{tx, testkit.Must(callFunction(b.t.Context(), tx, "seal", nil)).Prepare}.mustPrepare(b.t)
	return func() {}
}
