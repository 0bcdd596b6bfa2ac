package main

import (
	"context"
	"database/sql"
	"encoding/json"
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/assent-tx/assent/internal/test/support/testkit"
	"github.com/assent-tx/assent/participant"
)

// agreeable votes yes, and stores nothing but its outcome rows.
type agreeable struct{}

func (agreeable) Prepare(context.Context, *sql.Tx, participant.Branch) ([]json.RawMessage, error) {
	return nil, nil
}
func (agreeable) Commit(context.Context, *sql.Tx, participant.Branch) error   { return nil }
func (agreeable) Rollback(context.Context, *sql.Tx, participant.Branch) error { return nil }

// withRestoredService registers the service "east", and restores its database from a backup that lacks two commits.
func withRestoredService(t *testing.T, wrap func(*participant.Participant) participant.Resource) (o operator, lost []string) {
	t.Helper()
	var handler atomic.Value
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { handler.Load().(http.Handler).ServeHTTP(w, r) }))
	t.Cleanup(server.Close)
	url, _ := serving(t, "--shards", "2")
	o = operator{t, url}
	open := func(file string) *sql.DB {
		db, err := sql.Open("sqlite", "file:"+file+"?_pragma=journal_mode(WAL)&_pragma=synchronous(FULL)&_pragma=busy_timeout(5000)")
		testkit.NoError(t, err)
		t.Cleanup(func() { _ = db.Close() })
		log := slog.New(slog.DiscardHandler)
		p, err := participant.New(t.Context(), participant.Config{Service: "east", DB: db, Dialect: participant.SQLite(), Handler: agreeable{}, Logger: log})
		testkit.NoError(t, err)
		t.Cleanup(p.Close)
		handler.Store(participant.NewHandler("east", wrap(p), participant.Limits{}, log))
		testkit.NoError(t, p.Register(t.Context(), url, server.URL))
		return db
	}
	backup := filepath.Join(t.TempDir(), "backup")
	db := open(backup + ".original")
	startFakeAgent(t).register(o, "west", `{"http":{"prepare":"@/prepare","commit":"@/commit","rollback":"@/rollback"}}`, http.StatusOK)
	const onePhase, twoPhase = "--wait completed --op east=1", "--wait completed --op east=1 --op west=1"
	o.submits(twoPhase, exitOK)
	o.says("service verify east", exitOK, "east: 0 lost")
	_, err := db.ExecContext(t.Context(), `VACUUM INTO ?`, backup)
	testkit.NoError(t, err)
	lost = []string{o.submits(onePhase, exitOK), o.submits(twoPhase+" --label order=4711", exitOK)}
	open(backup)
	o.submits(twoPhase, exitOK)
	return o, lost
}

func TestRestoredDatabaseIsCriticalUntilItsLostCommitsAreResolved(t *testing.T) {
	o, lost := withRestoredService(t, func(p *participant.Participant) participant.Resource { return p })
	for end := time.Now().Add(time.Minute); time.Now().Before(end); time.Sleep(50 * time.Millisecond) {
		if code, _, _ := assent(t, "", "status", "--url", o.url); code == exitCritical {
			break
		}
	}
	o.says("status", exitCritical, "The database of east has lost 2 commits")
	o.says("service verify east --list", exitFailed, lost[0], lost[1], "order=4711 east west west:committed", "resolve east --count 2")
	o.says("service delete east", exitRefused, "STILL_NEEDED")
	o.says("service resolve east --count 1 --reason repaired", exitRefused, "LOST_COMMITS_CHANGED")
	for range 2 {
		o.says("service resolve east --count 2 --reason repaired", exitOK)
	}
	o.says("service verify east", exitOK, "east: 0 lost")
	if trail := o.says("audit", exitOK, "repaired"); strings.Count(trail, "resolve_lost") != 1 {
		t.Errorf("the audit trail does not have the resolution once: %s", trail)
	}
}

func TestVerifyNeedsOnlyAStatusURL(t *testing.T) {
	o, lost := withRestoredService(t, func(p *participant.Participant) participant.Resource { return struct{ participant.Resource }{p} })
	o.says("service verify east -o json", exitFailed, `"count":2`, fmt.Sprintf(`"id":%q`, lost[0]), fmt.Sprintf(`"id":%q`, lost[1]))
	o.says("service verify west", exitRefused, "no status URL")
	o.says("service verify north", exitRefused, "NOT_FOUND")
}
