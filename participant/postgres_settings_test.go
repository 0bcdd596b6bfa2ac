//go:build integration

package participant_test

import (
	"context"
	"database/sql"
	"encoding/json"
	"fmt"
	"log/slog"
	"net/url"
	"strings"
	"testing"

	"github.com/assent-tx/assent/participant"
)

// The work may change its role and search path. The branch is still prepared and finished, its
// outcome row goes into the service's table, and deferred work runs under the changed role.
func otherSettings(t *testing.T, s *postgres) {
	admin := openPostgres(t, s.database(t))
	name := databaseOf(t, admin)
	if _, err := admin.Exec(strings.Join([]string{
		`DO $$ BEGIN CREATE ROLE app LOGIN; CREATE ROLE tenant; GRANT tenant TO app; EXCEPTION WHEN duplicate_object THEN END $$`,
		`GRANT ALL ON DATABASE ` + name + ` TO app`, `GRANT ALL ON SCHEMA public TO app`,
		`CREATE SCHEMA theirs AUTHORIZATION tenant`, `SET ROLE tenant`,
		`CREATE TABLE theirs.account (id text, balance int)`, `INSERT INTO theirs.account VALUES ('x', 0)`,
		`CREATE TABLE theirs.assent_outcome (txn text, branch int, results bytea)`, `CREATE TABLE theirs.done (who text)`,
		`CREATE FUNCTION theirs.note() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN INSERT INTO done VALUES (current_user); RETURN NULL; END'`,
		`CREATE CONSTRAINT TRIGGER later AFTER UPDATE ON theirs.account DEFERRABLE INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION theirs.note()`,
		`RESET ROLE`,
	}, ";\n")); err != nil {
		t.Fatal(err)
	}
	at, err := url.Parse(s.DSN(name))
	if err != nil {
		t.Fatal(err)
	}
	at.User = url.User("app")
	work := func(ctx context.Context, tx *sql.Tx, b participant.Branch) ([]json.RawMessage, error) {
		for _, statement := range []string{`SET LOCAL ROLE tenant`, `SET LOCAL search_path = theirs`, `UPDATE account SET balance = balance + 1`} {
			if _, err := tx.ExecContext(ctx, statement); err != nil {
				return nil, err
			}
		}
		if strings.Contains(string(b.Operations[0]), "read") {
			return []json.RawMessage{json.RawMessage(`"ü'\\"`)}, participant.ReadOnlyCommit
		}
		return []json.RawMessage{json.RawMessage(`"ü'\\"`)}, nil
	}
	p := start(t, openPostgres(t, at.String()), doing("prepare", work))
	want := 0
	for i, c := range []struct {
		payload, vote string
		onePhase      bool
		phase         participant.Phase
		outcome       participant.Outcome
	}{
		{`1`, "yes", false, participant.PhaseCommit, participant.OutcomeCommitted},
		{`1`, "yes", false, participant.PhaseRollback, participant.OutcomeRolledBack},
		{`1`, "yes", true, participant.PhaseCommit, participant.OutcomeCommitted},
		{`"read"`, "read_only", false, participant.PhaseCommit, participant.OutcomeCommitted},
	} {
		call := prepareCall(id(int64(i+1)), c.payload)
		call.OnePhase = c.onePhase
		for range 2 {
			if v := vote(t, p, call, c.vote); len(v.Results) != 1 || string(v.Results[0]) != `"ü'\\"` {
				t.Errorf("%+v: results %s", c, v.Results)
			}
		}
		finish(t, p, call.Transaction, c.phase, c.outcome)
		if c.phase == participant.PhaseCommit {
			want++
			if v := vote(t, p, call, c.vote); len(v.Results) != 1 {
				t.Errorf("%+v: after the commit its results are %s", c, v.Results)
			}
		}
	}
	got := fmt.Sprint(one(t, admin, `SELECT balance FROM theirs.account`), one(t, admin, `SELECT count(*) FROM theirs.done WHERE who = 'tenant'`),
		one(t, admin, `SELECT count(*) FROM theirs.assent_outcome`), one(t, admin, `SELECT count(*) FROM pg_prepared_xacts WHERE database = current_database()`))
	if got != fmt.Sprint(want, want, 0, 0) {
		t.Errorf("balance, deferred, rows in another's table, prepared: %s, want %d %d 0 0", got, want, want)
	}
}

// New warns of a session whose client encoding would corrupt UTF-8 text.
func otherEncodings(t *testing.T, s *postgres) {
	if err := s.SQL(t.Context(), "postgres", "CREATE DATABASE latin ENCODING 'LATIN1' TEMPLATE template0 LOCALE 'C'"); err != nil {
		t.Fatal(err)
	}
	for dsn, want := range map[string]bool{s.DSN("latin"): true, s.DSN("latin") + "&client_encoding=UTF8": false} {
		var log strings.Builder
		start(t, openPostgres(t, dsn), func(c *participant.Config) {
			doing("prepare", nil)(c)
			c.Logger = slog.New(slog.NewTextHandler(&log, nil))
		})
		if strings.Contains(log.String(), "add client_encoding=UTF8 to the DSN") != want {
			t.Errorf("%s: logged %q", dsn, log.String())
		}
	}
}
