package main

import (
	"database/sql"
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/assent-tx/assent/internal/test/support/testkit"
	"github.com/assent-tx/assent/participant"
)

func TestSQLiteServiceJoinsANewClusterOnlyAfterARebind(t *testing.T) {
	dsn := "file:" + filepath.Join(t.TempDir(), "shop.db") + "?_pragma=journal_mode(WAL)&_pragma=synchronous(FULL)&_pragma=busy_timeout(5000)"
	testHandlerJoinsANewClusterOnlyAfterARebind(t, "sqlite", dsn, participant.SQLite())
}

func TestSQLiteRebindRejectsBadInput(t *testing.T) {
	missing := filepath.Join(t.TempDir(), "typo.db")
	for flags, want := range map[string]string{"": "names no readable file", "--rollback all": "only the service"} {
		code, _, text := assent(t, "", append(strings.Fields("agent rebind --kind sqlite "+flags), "--dsn", missing)...)
		if code != exitUsage || !strings.Contains(text, want) {
			t.Errorf("%q: exit code %d, want %d with %q\n%s", flags, code, exitUsage, want, text)
		}
	}
	if _, err := os.Stat(missing); err == nil {
		t.Error("the command has created a database")
	}
}

// The coordinator of a service is lost while a branch is prepared, and a new one starts on an empty volume.
func testHandlerJoinsANewClusterOnlyAfterARebind(t *testing.T, kind, dsn string, dialect participant.Dialect) {
	const lost = "c0ffee00c0ffee00c0ffee00c0ffee00"
	db, err := sql.Open(strings.Replace(kind, "postgres", "pgx", 1), dsn)
	testkit.NoError(t, err)
	t.Cleanup(func() { _ = db.Close() })
	p, err := participant.New(t.Context(), participant.Config{
		Isolation: sql.LevelSerializable,
		Service:   "shop", DB: db, Dialect: dialect, Handler: agreeable{}, Logger: slog.New(slog.DiscardHandler),
	})
	testkit.NoError(t, err)
	t.Cleanup(p.Close)
	url, _ := serving(t)
	rebind := func(succeeds bool, want string, flags ...string) {
		t.Helper()
		code, out, errText := assent(t, "", append([]string{"agent", "rebind", "--kind", kind, "--dsn", dsn, "--coordinator", url}, flags...)...)
		if (code == exitOK) != succeeds || !strings.Contains(out+errText, want) {
			t.Fatalf("%q: exit code %d, want %q\n%s%s", flags, code, want, out, errText)
		}
	}
	rebind(true, "not bound yet")

	call := &participant.Call{Transaction: someID, Branch: 1, Service: "shop", Cluster: lost, Phase: participant.PhasePrepare, Digest: participant.Digest(nil)}
	if vote, err := p.Prepare(t.Context(), call); err != nil || vote.Vote != "yes" {
		t.Fatalf("prepare: %+v, %v", vote, err)
	}
	rebind(false, "runbook.md#a-database-belongs-to-another-coordinator")

	call.Phase = participant.PhaseRollback
	_, err = p.Finish(t.Context(), call)
	testkit.NoError(t, err)
	rebind(true, lost, "--dry-run")
	if err := p.Register(t.Context(), url, "http://127.0.0.1:1"); !errors.Is(err, participant.ErrCluster) {
		t.Fatalf("registration with the new cluster: %v, want ErrCluster", err)
	}
	rebind(true, "now belongs to this coordinator")
	testkit.NoError(t, p.Register(t.Context(), url, "http://127.0.0.1:1"))
}
