package participant_test

import (
	"bytes"
	"context"
	"database/sql"
	"encoding/json"
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"os"
	"path"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/assent-tx/assent/internal/protocol/signature"
	"github.com/assent-tx/assent/internal/test/support/testkit"
	"github.com/assent-tx/assent/participant"
	"github.com/assent-tx/assent/rm/rmtest"
)

func newKey() signature.Key { return signature.NewClusterKey().Derive("ledger") }

//tiers:slowrace
func TestConformsWithAKey(t *testing.T) {
	db, key := openLedger(t, ledgerFile(t)), newKey().Text()
	p := start(t, db, func(c *participant.Config) { c.Keys = []string{newKey().Text(), key} })
	server := httptest.NewServer(participant.NewHandler("ledger", p, participant.Limits{}, nil))
	t.Cleanup(server.Close)
	target := ledgerTarget(func() *sql.DB { return db }, server.URL)
	target.Key = key
	rmtest.Run(t, target)
}

const signedID = "0197b0c4-8000-7abc-8000-000000000001"

// signedAction returns a request for "NAME/PHASE" whose signature has the given age.
func signedAction(key signature.Key, at string, branch int, ago time.Duration, when string) *http.Request {
	const body = `{"payload":"canary"}`
	r := testkit.LocalRequest("POST", "/actions/"+at, strings.NewReader(body))
	about := signature.Subject{Key: fmt.Sprintf("%s/%d/%s", signedID, branch, path.Base(at)), Action: path.Dir(at)}
	r.Header = http.Header{"Content-Type": {"application/json"}, "Idempotency-Key": {about.Key}, "Assent-When": {when}}
	signature.Sign(r.Header, []signature.Key{key}, about, time.Now().Add(-ago), []byte(body))
	return r
}

func statusAt(h http.Handler, r *http.Request) int {
	w := httptest.NewRecorder()
	h.ServeHTTP(w, r)
	return w.Code
}

func TestActionSignaturesAreVerified(t *testing.T) {
	key, done := newKey(), 0
	do := func(context.Context, *sql.Tx, json.RawMessage) (json.RawMessage, error) { done++; return nil, nil }
	undo := func(context.Context, *sql.Tx, json.RawMessage, json.RawMessage) error { return nil }
	h := start(t, openLedger(t, ledgerFile(t)), func(c *participant.Config) {
		c.Keys = []string{key.Text()}
		c.Actions = map[string]participant.Action{"book": {Do: do, Undo: undo}, "mail": {Do: do}, "check": participant.Marked()}
	}).Handler()
	for name, change := range map[string]func(*http.Request){
		"action": func(r *http.Request) { r.URL.Path = "/actions/mail/do" },
		"phase": func(r *http.Request) {
			r.URL.Path, r.Header["Idempotency-Key"][0] = "/actions/book/undo", signedID+"/1/undo"
		},
		"branch":      func(r *http.Request) { r.Header.Set("Idempotency-Key", signedID+"/2/do") },
		"transaction": func(r *http.Request) { r.Header.Set("Idempotency-Key", signedID[:35]+"2/1/do") },
		"horizon":     func(r *http.Request) { r.Header.Set("Assent-Forgotten-Below", "f"+signedID[1:]) },
		"moment":      func(r *http.Request) { r.Header.Set("Assent-When", "after_commit") },
		"body":        func(r *http.Request) { r.Body = http.NoBody },
	} {
		r := signedAction(key, "book/do", 1, 0, "")
		change(r)
		if got := statusAt(h, r); got != 401 || done != 0 {
			t.Errorf("another %s: status %d, done %d times", name, got, done)
		}
	}
	for i, c := range []struct {
		at, when string
		ago      time.Duration
		want     int
	}{
		{"book/do", "", 50 * time.Minute, 200},
		{"book/do", "", 2 * time.Hour, 401},
		{"book/do", "after_commit", 99 * time.Hour, 200},
		{"book/undo", "", 99 * time.Hour, 200},
		{"mail/do", "after_commit", -99 * time.Hour, 200},
		{"check/do", "", 99 * time.Hour, 422},
	} {
		if got := statusAt(h, signedAction(key, c.at, i+1, c.ago, c.when)); got != c.want {
			t.Errorf("%+v: status %d", c, got)
		}
	}
}

func TestKeyFileFromEnvironmentIsReloaded(t *testing.T) {
	file, old, next := filepath.Join(t.TempDir(), "key"), newKey(), newKey()
	write := func(text string) {
		if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	lists := func(h http.Handler, key signature.Key) bool {
		r := testkit.LocalRequest("GET", "/in-doubt", nil)
		signature.Sign(r.Header, []signature.Key{key}, signature.InDoubt, time.Now(), nil)
		return statusAt(h, r) == 200
	}
	db := openLedger(t, ledgerFile(t))
	other := struct{ participant.Resource }{start(t, db, nil)}
	t.Setenv("ASSENT_SERVICE_KEY_FILE", file)
	if _, err := participant.New(t.Context(), participant.Config{Service: "ledger", DB: db, Dialect: participant.SQLite(), Handler: ledger{}}); err == nil || !strings.Contains(err.Error(), file) {
		t.Errorf("without the file: %v", err)
	}
	if lists(participant.NewHandler("ledger", other, participant.Limits{}, nil), old) {
		t.Error("without the file a call is accepted")
	}
	write(old.Text())
	var logged bytes.Buffer
	h := participant.NewHandler("ledger", other, participant.Limits{}, slog.New(slog.NewTextHandler(&logged, nil)))
	write("")
	testkit.Await(t, "the empty file is logged", func() bool {
		if !lists(h, old) || lists(h, next) {
			t.Fatal("the last valid key did not stay in use")
		}
		return strings.Contains(logged.String(), "holds 0 keys")
	})
	write(next.Text())
	testkit.Await(t, "the key is replaced", func() bool { return lists(h, next) && !lists(h, old) })
}

// quotingError is a database error whose message quotes row data.
type quotingError struct{}

func (quotingError) Error() string    { return `invalid input syntax for type integer: "stored"` }
func (quotingError) SQLState() string { return "22P02" }

func TestLogWarnsOnceAndHoldsNoData(t *testing.T) {
	var logged bytes.Buffer
	p := start(t, openLedger(t, ledgerFile(t)), func(c *participant.Config) {
		c.Unsigned = true
		c.Logger = slog.New(slog.NewTextHandler(&logged, &slog.HandlerOptions{Level: slog.LevelDebug}))
		c.Actions = map[string]participant.Action{"mail": {Do: func(_ context.Context, _ *sql.Tx, payload json.RawMessage) (json.RawMessage, error) {
			return nil, fmt.Errorf("cannot send %s to %q: %w", payload, "canary", quotingError{})
		}}}
	})
	for range 2 {
		statusAt(p.Handler(), signedAction(newKey(), "mail/do", 1, 0, ""))
	}
	for text, want := range map[string]int{"has no key": 1, "cannot send": 2, "22P02": 2, "canary": 0, "stored": 0} {
		if got := strings.Count(logged.String(), text); got != want {
			t.Errorf("%q is logged %d times, want %d:\n%s", text, got, want, &logged)
		}
	}
}
