package client

import (
	"context"
	"database/sql"
	"encoding/json"
	"errors"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"sync"
	"testing"
	"time"

	"github.com/assent-tx/assent"
	"github.com/assent-tx/assent/internal/test/support/testkit"
	"github.com/assent-tx/assent/participant"
)

// inn is an SDK service that journals its actions. The first response to each call is dropped.
type inn struct {
	*participant.Participant
	db *sql.DB
}

func openInn(t *testing.T) (*inn, *assent.Client) {
	t.Helper()
	url := coordinator(t)
	db, err := sql.Open("sqlite", filepath.Join(t.TempDir(), "inn.db")+"?_pragma=journal_mode(WAL)&_pragma=synchronous(FULL)&_pragma=busy_timeout(5000)")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = db.Close() })
	if _, err := db.Exec(`CREATE TABLE journal (line TEXT)`); err != nil {
		t.Fatal(err)
	}
	writes := func(verb string) func(context.Context, *sql.Tx, json.RawMessage) (json.RawMessage, error) {
		return func(ctx context.Context, tx *sql.Tx, payload json.RawMessage) (json.RawMessage, error) {
			if _, err := tx.ExecContext(ctx, `INSERT INTO journal VALUES (?)`, verb+" "+string(payload)); err != nil {
				return nil, err
			}
			if string(payload) == "13" {
				return nil, participant.No("no such room")
			}
			return json.RawMessage("10" + string(payload)), nil
		}
	}
	cancel := func(ctx context.Context, tx *sql.Tx, _, result json.RawMessage) error {
		_, err := writes("cancel")(ctx, tx, result)
		return err
	}
	p, err := participant.New(t.Context(), participant.Config{Service: "inn", DB: db, Dialect: participant.SQLite(), Actions: map[string]participant.Action{
		"book": {Do: writes("book"), Undo: cancel}, "mail": {Do: writes("mail")}, "marked": participant.Marked(),
	}})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(p.Close)
	var seen sync.Map
	handler := p.Handler()
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if _, again := seen.LoadOrStore(r.Header.Get("Idempotency-Key"), true); !again {
			w.WriteHeader(http.StatusBadGateway)
			w = httptest.NewRecorder()
		}
		handler.ServeHTTP(w, r)
	}))
	t.Cleanup(server.Close)
	if err := p.Register(t.Context(), url, server.URL); err != nil {
		t.Fatal(err)
	}
	return &inn{p, db}, client(t, url, nil)
}

// ends waits for a transaction to reach its final state, and checks the inn's journal.
func (i *inn) ends(t *testing.T, c *assent.Client, id, state, journal string) {
	t.Helper()
	testkit.Await(t, "the transaction is "+state, func() bool {
		got, err := c.Get(t.Context(), id)
		if err != nil || got.State != state {
			return false
		}
		for _, b := range got.Branches {
			if got.Committed() && b.When == assent.AfterCommit && b.State != "done" {
				return false
			}
		}
		return true
	})
	var got string
	if err := i.db.QueryRow(`SELECT coalesce(group_concat(line, ', ' ORDER BY rowid), '') FROM journal`).Scan(&got); err != nil || got != journal {
		t.Errorf("journal = %q, want %q: %v", got, journal, err)
	}
}

func TestSubmitExecutesAndUndoesSDKActions(t *testing.T) {
	type ops = []assent.Operation
	book := func(room int) assent.Operation {
		return assent.Operation{Service: "inn", Action: "book", Payload: room}
	}
	pay := func(amount int, after ...string) assent.Operation {
		return assent.Operation{Service: "bank-a", Payload: posting("trip", 1, -amount), After: after}
	}
	mail := assent.Operation{Service: "inn", Action: "mail", Payload: 7}
	named, once, later := book(1), book(1), book(2)
	named.Name, once.Attempts, later.When, later.Delay = "room", 1, assent.AfterCommit, 50*time.Millisecond
	for name, w := range map[string]struct {
		ops             ops
		reason, journal string
		left            int
	}{
		"commits":                    {ops{book(1), mail, pay(30), book(2)}, "", "book 1, book 2, mail 7", 70},
		"refused":                    {ops{pay(30), book(1), book(2), book(13), mail}, assent.ReasonActionRefused, "book 1, book 2, cancel 102, cancel 101", 100},
		"no money":                   {ops{book(1), pay(300), mail}, assent.ReasonVotedNo, "", 100},
		"no money after the booking": {ops{named, pay(300, "room"), mail}, assent.ReasonVotedNo, "book 1, cancel 101", 100},
		"no response":                {ops{once, mail}, assent.ReasonActionFailed, "book 1, cancel 101", 100},
		"later":                      {ops{book(1), later}, "", "book 1, book 2", 100},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			inn, c := openInn(t)
			s := assent.Submission{ID: assent.NewID(), Operations: w.ops, Timeout: time.Minute}
			for try := range 2 { // the second changes nothing
				got, err := c.Submit(t.Context(), s)
				var aborted *assent.AbortedError
				switch {
				case errors.As(err, &aborted) && aborted.Reason == w.reason:
					inn.ends(t, c, s.ID, "aborted", w.journal)
				case err == nil && w.reason == "" && (try > 0 || string(got.Branches[0].RawResult) == "101"):
					inn.ends(t, c, s.ID, "committed", w.journal)
				default:
					t.Fatalf("unexpected outcome %+v, %v", got, err)
				}
			}
			if got := balance(t, c, "bank-a", 1); got != w.left {
				t.Errorf("unexpected balance %d", got)
			}
		})
	}
}

func TestRunExecutesAndUndoesSDKActions(t *testing.T) {
	inn, c := openInn(t)
	var id string
	trip := func(room int, then error) error {
		return c.Run(t.Context(), func(ctx context.Context, tx *assent.Tx) error {
			id = tx.ID()
			for _, action := range []string{"fly", "mail"} { // one is unknown, and the other has no undo
				var refused *assent.Error
				if _, err := tx.Act(ctx, "inn", action, 1); !errors.As(err, &refused) {
					t.Errorf("%s: error = %v, want a rejection", action, err)
				}
			}
			booking, err := tx.Act(ctx, "inn", "book", room, assent.Exclusive("rooms"))
			if err != nil {
				return err
			}
			return errors.Join(tx.AfterCommit(ctx, "inn", "mail", booking), tx.Defer(ctx, "bank-a", posting(id, 1, -30)), then)
		})
	}
	var aborted *assent.AbortedError
	if err := trip(13, nil); !errors.As(err, &aborted) || aborted.Reason != assent.ReasonActionRefused || aborted.Message != "no such room" {
		t.Fatal(err)
	}
	inn.ends(t, c, id, "aborted", "")
	tooDear := errors.New("too dear")
	if err := trip(1, tooDear); !errors.Is(err, tooDear) {
		t.Fatal(err)
	}
	if err := trip(2, nil); err != nil { // acquires the key once the previous trip is undone
		t.Fatal(err)
	}
	inn.ends(t, c, id, "committed", "book 1, cancel 101, book 2, mail 102")
	if got := balance(t, c, "bank-a", 1); got != 70 {
		t.Errorf("balance = %d, want 70", got)
	}
}

// A client that resumes after its check was refused cannot commit its local transaction.
func TestLocalCommitFailsAfterItsCheckWasRefused(t *testing.T) {
	t.Parallel()
	inn, c := openInn(t)
	var id string
	away := errors.New("away")
	err := c.Run(t.Context(), func(ctx context.Context, tx *assent.Tx) error {
		id = tx.ID()
		return errors.Join(tx.AfterCommit(ctx, "inn", "mail", 7), away)
	}, assent.WithCheck("inn", "marked", nil), assent.WithIdleTimeout(300*time.Millisecond))
	if !errors.Is(err, away) {
		t.Fatal(err)
	}
	inn.ends(t, c, id, "aborted", "")
	local, err := inn.db.Begin()
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = local.Rollback() }()
	if err := inn.Mark(t.Context(), local, id); !errors.Is(err, participant.ErrEnded) {
		t.Errorf("marked: %v", err)
	}
}
