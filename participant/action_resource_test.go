package participant_test

import (
	"context"
	"database/sql"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"reflect"
	"strings"
	"testing"

	"github.com/assent-tx/assent/internal/protocol/signature"
	"github.com/assent-tx/assent/internal/test/support/testkit"
	"github.com/assent-tx/assent/participant"
	"github.com/assent-tx/assent/rm/rmtest"
)

// ticketActions issue a ticket to the guest that the payload names.
func ticketActions() map[string]participant.Action {
	issue := participant.Action{
		Do: func(ctx context.Context, tx *sql.Tx, payload json.RawMessage) (json.RawMessage, error) {
			var ticket int
			if err := tx.QueryRowContext(ctx, `INSERT INTO ticket (guest) VALUES (json_extract(?, '$.guest')) RETURNING id`, string(payload)).Scan(&ticket); err != nil {
				return nil, err
			}
			if strings.Contains(string(payload), "banned") {
				return nil, participant.No("the guest is banned")
			}
			return fmt.Append(nil, ticket), nil
		},
		Validate: func(ctx context.Context, payload json.RawMessage) error {
			if _, ok := participant.TransactionFromContext(ctx); !ok {
				return errors.New("the context has no transaction")
			}
			if strings.Contains(string(payload), "banned") {
				return participant.No("the guest is banned")
			}
			return nil
		},
	}
	reserve := issue
	reserve.Undo = func(ctx context.Context, tx *sql.Tx, _, result json.RawMessage) error {
		_, err := tx.ExecContext(ctx, `DELETE FROM ticket WHERE id = ?`, string(result))
		return err
	}
	return map[string]participant.Action{"issue": issue, "reserve": reserve, "plain": {Do: issue.Do}}
}

func startTickets(t *testing.T, file string, keys ...string) (*participant.Participant, *sql.DB) {
	t.Helper()
	db, err := sql.Open("sqlite", "file:"+file+"?_pragma=journal_mode(WAL)&_pragma=synchronous(FULL)&_pragma=busy_timeout(10000)")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { db.Close() })
	if _, err := db.Exec(`CREATE TABLE IF NOT EXISTS ticket (id INTEGER PRIMARY KEY AUTOINCREMENT, guest TEXT NOT NULL)`); err != nil {
		t.Fatal(err)
	}
	p, err := participant.New(t.Context(), participant.Config{
		Service: "tickets", DB: db, Dialect: participant.SQLite(), Actions: ticketActions(), Keys: keys, Logger: slog.New(slog.DiscardHandler),
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(p.Close)
	return p, db
}

func TestActionsConform(t *testing.T) {
	for _, action := range []string{"issue", "reserve"} {
		t.Run(action, func(t *testing.T) {
			file, key := filepath.Join(t.TempDir(), "tickets.db"), signature.NewClusterKey().Derive("tickets").Text()
			p, db := startTickets(t, file, key)
			server := httptest.NewServer(p.Handler())
			t.Cleanup(func() { server.Close() })
			guest := func(note string) func(string) json.RawMessage {
				return func(marker string) json.RawMessage { return fmt.Appendf(nil, `{"guest":%q,"note":%q}`, marker, note) }
			}
			rmtest.RunActions(t, rmtest.ActionTarget{
				Service: "tickets", BaseURL: server.URL, Action: action, Key: key, Undo: action == "reserve",
				Succeed: guest(""), Refuse: guest("banned"), Invalid: guest("banned"),
				Effects: func(ctx context.Context, marker string) (n int, err error) {
					err = db.QueryRowContext(ctx, `SELECT count(*) FROM ticket WHERE guest = ?`, marker).Scan(&n)
					return n, err
				},
				Restart: func(context.Context) (string, error) {
					server.Close()
					p.Close()
					p, db = startTickets(t, file, key)
					server = httptest.NewServer(p.Handler())
					return server.URL, nil
				},
			})
		})
	}
}

func TestValidationIsRegisteredOnlyWhereDefined(t *testing.T) {
	p, _ := startTickets(t, filepath.Join(t.TempDir(), "tickets.db"))
	const base = "http://tickets/actions/"
	want := map[string]participant.ActionEndpoints{
		"issue":   {Do: base + "issue/do", Validate: base + "issue/validate"},
		"reserve": {Do: base + "reserve/do", Undo: base + "reserve/undo", Tombstone: true, Validate: base + "reserve/validate"},
		"plain":   {Do: base + "plain/do"},
	}
	r := p.Registration("http://tickets/")
	if !reflect.DeepEqual(r.Actions, want) {
		t.Errorf("actions: %+v", r.Actions)
	}
	if encoded, err := json.Marshal(r.Actions["plain"]); err != nil || strings.Contains(string(encoded), "validate") {
		t.Errorf("an action without validation is encoded as %s, %v", encoded, err)
	}
	w := httptest.NewRecorder()
	p.Handler().ServeHTTP(w, testkit.LocalRequest(http.MethodPost, base+"plain/validate", nil))
	if w.Code != http.StatusNotFound {
		t.Errorf("validate of an action without validation: %d", w.Code)
	}
}

// publisher is an ActionResource that records its last call and returns err.
type publisher struct {
	last *participant.Call
	err  error
}

func (*publisher) Identity() string { return "broker-1" }

func (*publisher) Actions() map[string]participant.ActionInfo {
	return map[string]participant.ActionInfo{"publish": {Validate: true, Runs: true}, "reserve": {Undo: true}}
}

func (p *publisher) Do(_ context.Context, c *participant.Call) (json.RawMessage, error) {
	p.last = c
	return nil, p.err
}

func (p *publisher) Undo(_ context.Context, c *participant.Call) error {
	p.last = c
	return p.err
}

func (p *publisher) Validate(ctx context.Context, c *participant.Call) error { return p.Undo(ctx, c) }

func TestHandlerServesAnActionResource(t *testing.T) {
	const transaction = "01a20000-0000-7000-8000-000000000001"
	no := participant.No("no such topic")
	for _, c := range []struct {
		action, phase string
		afterCommit   bool
		err           error
		status        int
		body          string
	}{
		{"publish", "do", true, nil, 200, `null`},
		{"publish", "do", true, no, 422, `{"reason":"no such topic"}`},
		{"publish", "do", true, participant.ErrForgotten, 412, `forgotten`},
		{"publish", "validate", true, nil, 200, `{}`},
		{"publish", "validate", true, fmt.Errorf("look up: %w", no), 422, `{"reason":"no such topic"}`},
		{"publish", "validate", true, participant.ErrOverloaded, 503, `overloaded`},
		{"publish", "undo", false, nil, 404, `no such action`},
		{"reserve", "do", false, no, 422, `{"refused":true,"reason":"no such topic"}`},
		{"reserve", "do", true, no, 422, `{"reason":"no such topic"}`},
		{"reserve", "undo", false, no, 500, `internal error`},
		{"other", "do", true, nil, 404, `no such action`},
	} {
		p := &publisher{err: c.err}
		h, err := participant.Trust{}.Handler("events", participant.ActionsOnly(p), participant.Limits{}, slog.New(slog.DiscardHandler))
		if err != nil {
			t.Fatal(err)
		}
		r := testkit.LocalRequest(http.MethodPost, "/assent/actions/"+c.action+"/"+c.phase, strings.NewReader(`{"payload":1}`))
		r.Header.Set("Content-Type", "application/json")
		r.Header.Set("Idempotency-Key", transaction+"/2/"+c.phase)
		if c.afterCommit {
			r.Header.Set("Assent-When", "after_commit")
		}
		w := httptest.NewRecorder()
		h.ServeHTTP(w, r)
		if w.Code != c.status || !strings.Contains(w.Body.String(), c.body) {
			t.Errorf("%+v: %d %s", c, w.Code, w.Body)
		}
		if got := p.last; c.status != 404 && (got.Action != c.action || string(got.Phase) != c.phase || got.AfterCommit != c.afterCommit || got.Branch != 2) {
			t.Errorf("%+v: the resource got %+v", c, got)
		}
	}
	r := participant.RegistrationFor(participant.ActionsOnly(&publisher{}), "http://events")
	if r.HTTP != (participant.Endpoints{}) || r.Capabilities != nil || r.Identity != "broker-1" || len(r.Actions) != 2 {
		t.Errorf("registration: %+v", r)
	}
}

func TestOnlyTheURLForRunsTakesAPredecessor(t *testing.T) {
	const transaction = "01a20000-0000-7000-8000-000000000001"
	for route, want := range map[string]string{"publish/run": "200 true p/1", "publish/do": "200 false ", "reserve/run": "404 false "} {
		p := &publisher{last: &participant.Call{}}
		h, err := participant.Trust{}.Handler("events", participant.ActionsOnly(p), participant.Limits{}, slog.New(slog.DiscardHandler))
		if err != nil {
			t.Fatal(err)
		}
		r, w := testkit.LocalRequest(http.MethodPost, "/assent/actions/"+route, strings.NewReader("1")), httptest.NewRecorder()
		r.Host = "127.0.0.1"
		r.Header = http.Header{"Content-Type": {"application/json"}, "Idempotency-Key": {transaction + "/1/do"}, "Assent-After": {"p/1"}}
		h.ServeHTTP(w, r)
		if got := fmt.Sprintf("%d %t %s", w.Code, p.last.InRuns, p.last.After); got != want {
			t.Errorf("%s: got %q, want %q: %s", route, got, want, w.Body)
		}
	}
}
