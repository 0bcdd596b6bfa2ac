//go:build integration

package postgres

import (
	"strings"
	"testing"

	"github.com/assent-tx/assent/internal/agent"
	"github.com/assent-tx/assent/internal/test/support/dsntest"
	"github.com/assent-tx/assent/internal/test/support/pgtest"
)

func TestNewConnectionsUseARotatedPassword(t *testing.T) {
	t.Parallel()
	c := pgtest.Start(t)
	admin := open(t, c.DSN("postgres"))
	admin.SetMaxOpenConns(1)
	mustExec(t, admin, `CREATE ROLE app LOGIN SUPERUSER PASSWORD 'first'`)
	mustExec(t, admin, `DO $$ BEGIN EXECUTE format('COPY (VALUES (%L), (%L)) TO %L',
		'host all postgres 127.0.0.1/32 trust', 'host all all 127.0.0.1/32 scram-sha-256', current_setting('hba_file')); END $$`)
	c.Shutdown()
	if err := c.Restart(); err != nil {
		t.Fatal(err)
	}
	dsn := func(password string) string {
		return strings.Replace(c.DSN("postgres"), "postgres@", "app:"+password+"@", 1)
	}
	file, replace := dsntest.File(t, dsn("first"))
	d := start(t, "", func(s *Settings) { s.Connection = agent.Connection{DSNFile: file} })
	reconnect := func() error {
		d.pool.Reset()
		return d.pool.Ping(t.Context())
	}

	if err := c.SQL(t.Context(), "postgres", `ALTER ROLE app PASSWORD 'second'`); err != nil {
		t.Fatal(err)
	}
	if err := reconnect(); err == nil {
		t.Fatal("the server accepts the old password")
	}
	replace(dsn("second"))
	if err := reconnect(); err != nil {
		t.Errorf("with the new password: %v", err)
	}
	d.groups.Reset()
	if err := d.groups.Ping(t.Context()); err != nil {
		t.Errorf("the connection of groups: %v", err)
	}
}

func TestPasswordOutlastsAnEmptyPasswordFile(t *testing.T) {
	file, replace := dsntest.File(t, "*:*:*:app:first")
	t.Setenv("PGPASSFILE", file)
	t.Setenv("PGPASSWORD", "")
	s := &Settings{Connection: agent.Connection{DSN: "postgres://app@127.0.0.1/bank"}}
	conf, err := s.pool(nil)
	if err != nil {
		t.Fatal(err)
	}
	password := s.watchPassword(&conf.ConnConfig.Config, nil)
	for _, c := range []struct{ content, want string }{{"", "first"}, {"*:*:*:app:second", "second"}, {"*:*:*:other:third", "second"}} {
		replace(c.content)
		if got := password.Fresh(); got != c.want {
			t.Errorf("with the file %q, the password is %q, want %q", c.content, got, c.want)
		}
	}
}
