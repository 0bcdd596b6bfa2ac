//go:build integration

package postgres

import (
	"log/slog"
	"strings"
	"testing"
)

// An agent whose role may not create the schema still starts, as it did before there was one.
func schemaIsOptional(t *testing.T, b *fixture) {
	const installed = `SELECT to_regproc('assent_v1.enter_own') IS NOT NULL`
	dsn := b.database(t)
	db := open(t, dsn)
	mustExec(t, db, `CREATE ROLE limited LOGIN; GRANT ALL ON SCHEMA public TO limited; GRANT ALL ON account TO limited`)
	limited := strings.Replace(dsn, "postgres@", "limited@", 1)
	c := prepareCall(newID(), op(take5))
	c.OnePhase = true
	vote(t, start(t, limited, nil), c, "yes", "")
	if queryValue[bool](t, db, installed) {
		t.Fatal("the role could create a schema")
	}
	mustExec(t, db, `CREATE SCHEMA assent_v1 AUTHORIZATION limited`)
	start(t, limited, nil)
	if !queryValue[bool](t, db, installed) {
		t.Fatal("the functions are not installed in the role's empty schema")
	}

	var log strings.Builder
	d := &database{db: db, log: slog.New(slog.NewTextHandler(&log, nil))}
	d.warnOfOutdatedSchema(t.Context())
	mustExec(t, db, `DROP FUNCTION assent_v1.await_standbys_of`)
	before := log.String()
	d.warnOfOutdatedSchema(t.Context())
	if before != "" || !strings.Contains(log.String(), "outdated") {
		t.Errorf("logged %q for current functions, and then %q for outdated ones", before, log.String())
	}
}
