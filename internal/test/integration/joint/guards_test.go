//go:build integration

package joint

import (
	"fmt"
	"strings"
	"testing"

	"github.com/assent-tx/assent"
	"github.com/assent-tx/assent/internal/protocol/joint"
	"github.com/assent-tx/assent/internal/protocol/localcommit"
	"github.com/assent-tx/assent/internal/test/support/jointtest"
	"github.com/assent-tx/assent/internal/test/support/testkit"
)

var otherID = strings.Repeat("e", 32) // of a cluster or a database

func (s *system) deciderGuard(t *testing.T, decider *database) {
	for _, c := range []struct{ name, old, new, work, state string }{
		{name: "another cluster", old: decider.Cluster, new: otherID, state: "AS010"},
		{name: "another database", old: decider.Identity, new: otherID, state: "AS010"},
		{name: "the work has rolled back", work: "ROLLBACK", state: "AS011"},
	} {
		t.Run(c.name, func(t *testing.T) {
			e := begin(t, readCommitted, decider)
			if c.work != "" {
				testkit.NoError(t, e.Exec(t.Context(), e.Decider, c.work))
			}
			wantState(t, e.Exec(t.Context(), e.Decider, strings.Replace(e.DecideStatement(), c.old, c.new, 1)), c.state, "")
			testkit.NoError(t, e.Exec(t.Context(), e.Decider, "COMMIT"))
			e.want(t, false)
			s.wantCheck(t, e, joint.Unmarked)
		})
	}
}

func (s *system) branchGuard(t *testing.T, decider, b *database) {
	b.exec(t, "CREATE ROLE tenant", "GRANT SELECT ON ALL TABLES IN SCHEMA public TO tenant")
	const agentRole = "UPDATE assent_watermark SET forgotten = '%s' WHERE shards = -6"
	for _, c := range []struct {
		name        string
		work        []string // its changes are rolled back
		state, text string   // empty if the branch prepares
	}{
		{"a swallowed error", []string{"SELECT 1/0"}, "25P02", ""},
		{"a rollback", []string{"ROLLBACK", "BEGIN"}, "AS011", "written nothing"},
		{"another search path", []string{"SET LOCAL search_path = ''"}, "AS010", "search path"},
		{"another database", []string{"UPDATE assent_watermark SET forgotten = 'e' WHERE shards = -3"}, "AS010", "not the database"},
		{"another cluster", []string{"UPDATE assent_cluster SET cluster = '" + otherID + "'"}, "AS010", otherID},
		{"an agent with another role", []string{fmt.Sprintf(agentRole, "tenant")}, "AS005", "use one role for both"},
		{"a superuser as agent", []string{"SET LOCAL ROLE tenant"}, "", ""},
		{"an agent with the same role", []string{fmt.Sprintf(agentRole, "tenant"), "SET LOCAL ROLE tenant"}, "", ""},
	} {
		t.Run(c.name, func(t *testing.T) {
			e := begin(t, readCommitted, decider, b)
			if err := e.Exec(t.Context(), b.Database, c.work...); c.state != "25P02" {
				testkit.NoError(t, err)
			}
			err := e.Prepare(t.Context(), b.Database)
			if c.state == "" {
				testkit.NoError(t, err)
				testkit.NoError(t, e.Finish(t.Context(), b.Database, false))
			} else {
				wantState(t, err, c.state, c.text)
			}
			if b.prepared(t) > 0 {
				t.Error("the branch is prepared")
			}
		})
	}
	t.Run("fsync is off", func(t *testing.T) {
		setFsync := func(value string) {
			b.exec(t, "ALTER SYSTEM SET fsync = "+value, "SELECT pg_reload_conf()")
			testkit.Await(t, "the setting applies", func() bool { return b.count(t, "pg_settings WHERE name = 'fsync' AND setting = '"+value+"'") == 1 })
		}
		setFsync("off")
		defer setFsync("on")
		e := begin(t, readCommitted, decider, b)
		wantState(t, e.Prepare(t.Context(), b.Database), "AS005", "fsync")
		wantState(t, e.Decide(t.Context()), "AS005", "fsync")
	})
}

func (s *system) marksGuard(t *testing.T, decider *database) {
	for work, state := range map[string]string{
		"ALTER SCHEMA assent_local RENAME TO hidden":                      "AS013",
		"ALTER TABLE assent_local.decision DROP CONSTRAINT decision_pkey": "AS005", // a mark could then join a no
		"ALTER TABLE assent_local.decision REPLICA IDENTITY FULL":         "",
	} {
		e := begin(t, readCommitted, decider)
		testkit.NoError(t, e.Exec(t.Context(), e.Decider, work))
		if err := e.Exec(t.Context(), e.Decider, e.DecideStatement()); sqlState(err) != state || (err == nil) != (state == "") {
			t.Errorf("after %s: %v, want SQLSTATE %q", work, err, state)
		}
		testkit.NoError(t, e.Exec(t.Context(), e.Decider, "ROLLBACK"))
	}
}

func (s *system) deferredConstraints(t *testing.T, decider, b *database) {
	for _, d := range []*database{decider, b} {
		d.exec(t, `CREATE TABLE note (rejected boolean)`,
			`CREATE FUNCTION review() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
				RAISE WARNING 'reviewed';
				IF NEW.rejected THEN RAISE 'rejected'; END IF;
				RETURN NULL;
			END $$`,
			`CREATE CONSTRAINT TRIGGER review AFTER INSERT ON note INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION review()`)
	}
	before := decider.warnings.Load() + b.warnings.Load()
	e := begin(t, readCommitted, decider, b)
	testkit.NoError(t, e.Exec(t.Context(), decider.Database, "INSERT INTO note VALUES (false)"))
	testkit.NoError(t, e.Exec(t.Context(), b.Database, "INSERT INTO note VALUES (false)"))
	testkit.NoError(t, e.Prepare(t.Context(), b.Database))
	testkit.NoError(t, e.Decide(t.Context()))
	testkit.NoError(t, e.Finish(t.Context(), b.Database, true))
	e.want(t, true)
	if decider.warnings.Load()+b.warnings.Load() != before {
		t.Error("a trigger's warning looks like a canceled wait for a standby")
	}

	// A trigger may raise any SQLSTATE. The transaction that stays open proves that COMMIT has not run.
	e = begin(t, readCommitted, decider)
	testkit.NoError(t, e.Exec(t.Context(), decider.Database, "INSERT INTO note VALUES (true)"))
	wantState(t, e.Decide(t.Context()), "P0001", "rejected")
	wantState(t, e.Exec(t.Context(), decider.Database, "SELECT 1"), "25P02", "")
}

func (s *system) mySQLGuard(t *testing.T, my *database) {
	for _, c := range []struct{ variable, wrong, right string }{{"innodb_flush_log_at_trx_commit", "2", "1"}, {"read_only", "ON", "OFF"}} {
		e := begin(t, readCommitted, my)
		my.exec(t, "SET GLOBAL "+c.variable+" = "+c.wrong)
		wantState(t, e.Decide(t.Context()), "AS005", "")
		my.exec(t, "SET GLOBAL "+c.variable+" = "+c.right)
		testkit.NoError(t, e.Exec(t.Context(), e.Decider, "COMMIT"))
		e.want(t, false)
	}
	my.exec(t, "DROP PROCEDURE assent_v1_decide_joint", "DROP PROCEDURE assent_v1_probe_joint") // a dump omits them by default
	testkit.NoError(t, my.agent.Sweep(t.Context()))
	s.pod.Join(t, my.Service, my.DB)
}

func (s *system) probeArmsMarksMissing(t *testing.T, d *database) {
	d.exec(t, "DELETE FROM assent_watermark WHERE shards = -10")
	s.pod.Join(t, d.Service, d.DB)
	var armed bool
	testkit.NoError(t, d.DB.QueryRowContext(t.Context(), localcommit.HadMarks).Scan(&armed))
	if !armed {
		t.Error("an agent would create an empty table in the place of a lost one")
	}
}

func (s *system) wrongSetups(t *testing.T, other *database) {
	original := s.postgreSQL(t, "original")
	testkit.NoError(t, s.pg.SQL(t.Context(), "postgres", "ALTER DATABASE original ALLOW_CONNECTIONS false"))
	testkit.Eventually(t, func() error {
		return s.pg.SQL(t.Context(), "postgres", "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE datname = 'original'",
			"CREATE DATABASE copied TEMPLATE original", "ALTER DATABASE original ALLOW_CONNECTIONS true")
	})
	s.pod.Join(t, "original", original.DB)

	_, check, err := s.pod.Probe(t.Context(), "original", original.open(t, s.pg.DSN("copied")))
	if err != nil || check.Cause != joint.Unmarked || check.Ruling != localcommit.MustRollBack {
		t.Errorf("the probe of a copy: %+v, %v", check, err)
	}
	_, _, err = s.pod.Probe(t.Context(), "original", original.open(t, s.pg.DSN("original")+"&default_transaction_read_only=on"))
	wantState(t, err, "25006", "primary")
	_, _, err = s.pod.Probe(t.Context(), "original", other.DB)
	wantState(t, err, "AS005", "its agent has not run here")
	_, _, err = jointtest.Pod{URL: s.URL, Cluster: otherID}.Probe(t.Context(), "original", original.DB)
	wantState(t, err, "AS010", s.pod.Cluster)

	for service, want := range map[string]joint.Cause{"original": joint.Replaced, "gone": joint.Unregistered, "bank": joint.Unregistered} {
		d := other.Database
		d.Service = service
		if check, err := s.pod.Check(t.Context(), d, assent.NewID(), true); err != nil || check.Cause != want || check.Ruling != localcommit.NoRuling {
			t.Errorf("the probe of %s: %+v, %v, want %s", service, check, err, want)
		}
	}
}

func (s *system) mariaDBNeverPrepares(t *testing.T, d *database) {
	_, _, err := s.pod.ProbeXA(t.Context(), d.Service, d.DB)
	wantState(t, err, "42000", "assent_v1_probe_xa does not exist")
	asBranch := d.Database
	asBranch.Qualifier = strings.Repeat("a", 32)
	check := testkit.Value(s.pod.Check(t.Context(), asBranch, assent.NewID(), true))(t)
	if check.Cause != joint.Unsupported || !strings.Contains(check.Explanation, "MariaDB cannot prepare") {
		t.Errorf("the check of the probe is %+v", check)
	}
	if l := s.list(t, d); l.Complete || !strings.Contains(l.Error, "no instance of its agent supports") {
		t.Errorf("an agent that sends no listing counts as having sent %+v", l)
	}
}
