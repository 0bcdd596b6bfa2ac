package e2e

// The travel agency that the tests of actions book with, and its audit.

import (
	"context"
	"database/sql"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/assent-tx/assent"
	"github.com/assent-tx/assent/internal/demo/ledger"
	"github.com/assent-tx/assent/internal/test/support/pgtest"
	"github.com/assent-tx/assent/internal/test/support/testkit"
	"github.com/assent-tx/assent/internal/testbed/serveproc"
	"github.com/assent-tx/assent/participant"
)

// trip is the payload of every action. Its id is that of its transaction.
type trip struct {
	ID   string `json:"trip"`
	Full bool   `json:"full,omitempty"` // the hotel refuses
}

// hotel is an SDK service on SQLite. Its table has no key, so duplicates are visible.
type hotel struct {
	*participant.Participant
	db *sql.DB
}

func openSQLite(file string) (*sql.DB, error) {
	return sql.Open("sqlite", "file:"+file+"?_pragma=busy_timeout(30000)&_pragma=journal_mode(WAL)&_pragma=synchronous(FULL)&_txlock=immediate")
}

func openHotel(ctx context.Context, dir string) (*hotel, error) {
	db, err := openSQLite(filepath.Join(dir, "hotel.db"))
	if err != nil {
		return nil, err
	}
	if _, err := db.ExecContext(ctx, "CREATE TABLE IF NOT EXISTS booking (trip TEXT, rooms INTEGER)"); err != nil {
		return nil, errors.Join(err, db.Close())
	}
	change := func(ctx context.Context, tx *sql.Tx, payload json.RawMessage, rooms int) error {
		var to trip
		if err := json.Unmarshal(payload, &to); err != nil {
			return err
		}
		if to.Full {
			return participant.No("the hotel is full")
		}
		_, err := tx.ExecContext(ctx, "INSERT INTO booking VALUES (?, ?)", to.ID, rooms)
		return err
	}
	p, err := participant.New(ctx, participant.Config{
		Service: "hotel", DB: db, Dialect: participant.SQLite(), Logger: slog.New(slog.DiscardHandler),
		Actions: map[string]participant.Action{"booked": participant.Marked(), "book": {
			Do: func(ctx context.Context, tx *sql.Tx, payload json.RawMessage) (json.RawMessage, error) {
				return nil, change(ctx, tx, payload, 1)
			},
			Undo: func(ctx context.Context, tx *sql.Tx, payload, _ json.RawMessage) error {
				return change(ctx, tx, payload, -1)
			},
		}},
	})
	if err != nil {
		return nil, errors.Join(err, db.Close())
	}
	return &hotel{p, db}, nil
}

// bookLocally books in a local transaction of the hotel, with a mail in the outbox. end
// finishes the local transaction.
func (h *hotel) bookLocally(ctx context.Context, c *assent.Client, idle time.Duration, end func(id string, local *sql.Tx) error) (id string, err error) {
	err = c.Run(ctx, func(ctx context.Context, tx *assent.Tx) error {
		id = tx.ID()
		if err := tx.AfterCommit(ctx, "provider", "mail", trip{ID: id}); err != nil {
			return err
		}
		local, err := h.db.BeginTx(ctx, nil)
		if err != nil {
			return err
		}
		defer func() { _ = local.Rollback() }() // unless it is committed
		if err := h.Mark(ctx, local, id); err != nil {
			return err
		}
		if _, err := local.ExecContext(ctx, "INSERT INTO booking VALUES (?, 1)", id); err != nil {
			return err
		}
		return end(id, local)
	}, assent.WithCheck("hotel", "booked", nil), assent.WithIdleTimeout(idle), assent.WithTries(1))
	return id, err
}

// givenUp reports whether the check came before a slow client, as it may on a busy machine.
func givenUp(err error) bool {
	var aborted *assent.AbortedError
	return errors.Is(err, participant.ErrEnded) || errors.As(err, &aborted) && aborted.Reason == "CHECK_REFUSED"
}

// table has a query that counts 1 for a committed trip and 0 for any other.
type table struct {
	name  string
	db    *sql.DB
	query string
}

// agency is a hotel, a provider of payments and mails, and with openDatabases two more
// databases. The provider has no SDK: it keeps idempotency keys, and wants a secret.
type agency struct {
	t        *testing.T
	dir      string
	hotel    *hotel
	hotelURL string
	provider *httptest.Server
	secret   string
	client   *assent.Client
	postgres *pgtest.Cluster // nil: nothing is prepared

	mailDown atomic.Bool
	bounced  atomic.Int64 // mails while it was down

	mu     sync.Mutex
	tables []table             // the hotel's first
	keys   map[string][]string // by "/pay TRIP" and the like: each has taken effect
}

func newAgency(ctx context.Context, t *testing.T) *agency {
	t.Helper()
	a := &agency{t: t, dir: t.TempDir(), secret: "key-" + assent.NewID(), keys: map[string][]string{}}
	var err error
	a.hotel, err = openHotel(ctx, a.dir)
	testkit.NoError(a.t, err)
	a.tables = []table{{"the hotel", a.hotel.db, "SELECT COALESCE(SUM(rooms), 0) FROM booking WHERE trip = ?"}}
	desk := httptest.NewServer(a.hotel.Handler())
	a.hotelURL, a.provider = desk.URL, httptest.NewServer(http.HandlerFunc(a.provide))
	t.Cleanup(func() {
		a.provider.Close()
		desk.Close()
		a.hotel.Close()
		for _, in := range a.tables {
			_ = in.db.Close()
		}
	})
	return a
}

// credential is the value of --credential for the provider.
func (a *agency) credential() string {
	file := filepath.Join(a.dir, "provider.headers")
	testkit.NoError(a.t, os.WriteFile(file, []byte("Authorization: Bearer "+a.secret+"\n"), 0o600))
	return "provider@" + a.provider.URL + "=" + file
}

// serve starts a coordinator that has the provider's secret, and makes it the client's.
func (a *agency) serve(ctx context.Context, data string, flags ...string) *serveproc.Process {
	a.t.Helper()
	proc := serve(ctx, a.t, build(a.t), filepath.Join(a.dir, data), append(flags, "--credential", a.credential())...)
	a.connect(proc.URL)
	return proc
}

func (a *agency) connect(url string) {
	a.t.Helper()
	var err error
	a.client, err = assent.New(assent.Config{Endpoints: []string{url}})
	testkit.NoError(a.t, err)
	a.t.Cleanup(a.client.Close)
}

func (a *agency) register(ctx context.Context, coordinator string) {
	a.t.Helper()
	testkit.NoError(a.t, a.hotel.Register(ctx, coordinator, a.hotelURL))
	testkit.NoError(a.t, participant.Register(ctx, nil, coordinator, "provider", participant.Registration{Actions: map[string]participant.ActionEndpoints{
		"pay":  {Do: a.provider.URL + "/pay", Undo: a.provider.URL + "/refund", Credential: "provider"},
		"mail": {Do: a.provider.URL + "/mail", Credential: "provider"},
	}}))
}

// provide is the provider's handler. It checks the databases during each call, and
// deliberately echoes the secret in its responses.
func (a *agency) provide(w http.ResponseWriter, r *http.Request) {
	var asked struct {
		trip
		Payload trip
		Result  struct{ Payment string }
	}
	if json.NewDecoder(r.Body).Decode(&asked) != nil {
		w.WriteHeader(http.StatusBadRequest) // the caller has disconnected
		return
	}
	if r.Header.Get("Authorization") != "Bearer "+a.secret {
		a.t.Errorf("%s was called without the credential", r.URL.Path)
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	id, key := asked.ID+asked.Payload.ID, r.Header.Get("Idempotency-Key")
	call := r.URL.Path + " " + id
	switch {
	case r.URL.Path == "/mail" && a.mailDown.Load():
		a.bounced.Add(1)
		http.Error(w, "no mail today for "+a.secret, http.StatusServiceUnavailable)
		return
	case slices.Contains(a.keys[call], key):
	case r.URL.Path == "/mail":
		a.expect(a.tables, id, 1, "when it is mailed")
	case r.URL.Path == "/refund" && !slices.Contains(a.keys["/pay "+id], asked.Result.Payment):
		a.t.Errorf("the refund of trip %s names the payment %q, not %q", id, asked.Result.Payment, a.keys["/pay "+id])
	default: // the room is booked before the payment, and given back after the refund
		a.expect(a.tables[:1], id, 1, "at "+r.URL.Path)
	}
	if !slices.Contains(a.keys[call], key) {
		a.keys[call] = append(a.keys[call], key)
	}
	_, _ = fmt.Fprintf(w, `{"payment":%q,"account":%q}`, key, a.secret)
}

func (a *agency) expect(tables []table, id string, want int, when string) {
	for _, in := range tables {
		var n int
		if err := in.db.QueryRow(in.query, id).Scan(&n); err != nil || n != want {
			a.t.Errorf("%s has trip %s %d times %s, want %d: %v", in.name, id, n, when, want, err)
		}
	}
}

// submit prepares a trip in the databases, books, pays and mails. With full, a second
// booking behind the payment is refused.
func (a *agency) submit(ctx context.Context, full bool) (*assent.Transaction, error) {
	id := assent.NewID()
	var ops []assent.Operation
	if a.postgres != nil {
		insert := map[string]any{"sql": "INSERT INTO transfer VALUES ($1, 1)", "args": []any{id}}
		ops = []assent.Operation{
			{Service: "pg", Payload: map[string]any{"statements": []any{insert}}},
			{Service: "bank-a", Payload: ledger.Posting{Transfer: id, Account: 1, Amount: 1}},
		}
	}
	ops = append(ops,
		assent.Operation{Service: "hotel", Action: "book", Payload: trip{ID: id}, Locks: []assent.Lock{assent.Exclusive("rooms/1")}},
		assent.Operation{Service: "provider", Action: "pay", Payload: trip{ID: id}},
		assent.Operation{Service: "provider", Action: "mail", Payload: trip{ID: id}})
	if full {
		ops = append(ops, assent.Operation{Service: "hotel", Action: "book", Payload: trip{id, true}})
	}
	return a.client.Submit(ctx, assent.Submission{ID: id, Operations: ops, Timeout: time.Minute})
}

// audit waits until the coordinator has finished a trip. A committed trip must be in every
// table, and paid and mailed once. An aborted one must be in none, with any payment refunded
// and no mail.
func (a *agency) audit(ctx context.Context, id string, committed bool) {
	a.t.Helper()
	var ended *assent.Transaction
	testkit.EventuallyContext(ctx, a.t, func() (err error) {
		if ended, err = a.client.Get(ctx, id); err != nil {
			return err
		}
		waits := func(b assent.Branch) bool { return b.When == assent.AfterCommit && b.State != "done" }
		if ended.State == "aborted" || ended.State == "committed" && !slices.ContainsFunc(ended.Branches, waits) {
			return nil
		}
		return fmt.Errorf("the trip does not end: %+v", *ended)
	})
	if ended.Committed() != committed || ended.Hazard {
		a.t.Errorf("want committed=%v: %+v, %+v", committed, *ended, ended.Abort)
	}
	want, toPay := 0, 0
	if committed {
		want = 1
	}
	if slices.ContainsFunc(ended.Branches, func(b assent.Branch) bool { return b.Action == "pay" }) {
		toPay = want
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	a.expect(a.tables, id, want, "in the end")
	paid, refunded, mailed := a.keys["/pay "+id], a.keys["/refund "+id], a.keys["/mail "+id]
	if len(paid) > 1 || len(paid)-len(refunded) != toPay || len(mailed) != want {
		a.t.Errorf("trip %s is %s: paid %q, refunded %q, mailed %q", id, ended.State, paid, refunded, mailed)
	}
}

// story is a scenario for a transaction with actions.
type story struct {
	name    string
	checked bool // an outbox whose client falls silent; otherwise a trip over all services
	commits bool
	steps   string // its records, in capitals, and its calls
}

// played is the result of a story as its client sees it.
type played struct {
	id   string
	slow bool // aborted by a timeout, which can happen on a busy machine
	err  error
}

func (s story) play(ctx context.Context, a *agency) played {
	if s.checked {
		silence := errors.New("the client says no more")
		id, err := a.hotel.bookLocally(ctx, a.client, 200*time.Millisecond, func(_ string, local *sql.Tx) error {
			if s.commits {
				if err := local.Commit(); err != nil {
					return err
				}
			}
			return silence
		})
		if errors.Is(err, silence) || givenUp(err) {
			return played{id: id, slow: givenUp(err)}
		}
		return played{err: fmt.Errorf("the client did not come to its local commit: %w", err)}
	}
	told, err := a.submit(ctx, !s.commits)
	switch {
	case told == nil:
		return played{err: err}
	case told.Committed() && s.commits, told.Aborted() && !s.commits && told.Abort.Reason == "ACTION_REFUSED":
		return played{id: told.ID}
	case told.Aborted() && told.Abort.Reason == "PREPARED_TOO_LONG":
		return played{id: told.ID, slow: true}
	}
	return played{err: fmt.Errorf("the client received %+v, %+v", *told, told.Abort)}
}
