package participant_test

import (
	"context"
	"database/sql"
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/assent-tx/assent/internal/test/support/testkit"
	"github.com/assent-tx/assent/participant"
)

// hotel books rooms in a database of any kind.
type hotel struct {
	open   func(t *testing.T) *sql.DB // opens a new pool, as a separate process would
	config func(*participant.Config)
	create string // the statement that creates the table of bookings
	arg    string // the placeholder for a statement's argument
	mysql  bool   // there is no RETURNING
}

// The PostgreSQL suite runs the same cases.
func TestActionSuiteOnSQLite(t *testing.T) {
	eachAction(t, func(t *testing.T) *hotel {
		file := ledgerFile(t)
		return &hotel{
			open:   func(t *testing.T) *sql.DB { return openLedger(t, file) },
			config: func(*participant.Config) {},
			create: `CREATE TABLE booking (room INTEGER PRIMARY KEY, guest TEXT NOT NULL)`, arg: "?",
		}
	})
}

func eachAction(t *testing.T, build func(t *testing.T) *hotel) {
	for _, part := range []struct {
		name string
		run  func(*testing.T, *hotel)
	}{
		{"done once and undone", doneOnceAndUndone},
		{"undone before it is done", undoneBeforeDone},
		{"refused", refusedAction},
		{"asked together", askedTogether},
		{"forgotten", forgottenActions},
		{"marked", marked},
		{"marked meanwhile", markedMeanwhile},
	} {
		t.Run(part.name, func(t *testing.T) {
			h := build(t)
			if _, err := h.open(t).Exec(h.create); err != nil {
				t.Fatal(err)
			}
			part.run(t, h)
		})
	}
}

// rooms returns an action that books a room at once, and gives the room back if the transaction aborts.
func (h *hotel) rooms() map[string]participant.Action {
	return map[string]participant.Action{
		"book": {
			Do: func(ctx context.Context, tx *sql.Tx, payload json.RawMessage) (json.RawMessage, error) {
				var guest string
				if err := json.Unmarshal(payload, &guest); err != nil {
					return nil, participant.No("not a guest")
				}
				if h.mysql {
					result, err := tx.ExecContext(ctx, `INSERT INTO booking (guest) VALUES (?)`, guest)
					if err != nil {
						return nil, err
					}
					room, err := result.LastInsertId()
					return fmt.Appendf(nil, `{"room":%d}`, room), err
				}
				var room int
				err := tx.QueryRowContext(ctx, `INSERT INTO booking (guest) VALUES (`+h.arg+`) RETURNING room`, guest).Scan(&room)
				return fmt.Appendf(nil, `{"room":%d}`, room), err
			},
			Undo: func(ctx context.Context, tx *sql.Tx, _, result json.RawMessage) error {
				var booked struct{ Room int }
				if err := json.Unmarshal(result, &booked); err != nil {
					return err
				}
				_, err := tx.ExecContext(ctx, `DELETE FROM booking WHERE room = `+h.arg, booked.Room)
				return err
			},
		},
		"greet": {
			Do: func(ctx context.Context, tx *sql.Tx, _ json.RawMessage) (json.RawMessage, error) {
				_, err := tx.ExecContext(ctx, `INSERT INTO booking (guest) VALUES ('greeted')`)
				return nil, err
			},
		},
		"sold": participant.Marked(),
	}
}

// start starts a participant that has only actions. Each such participant stands for a separate process.
func (h *hotel) start(t *testing.T, db *sql.DB, actions map[string]participant.Action) *participant.Participant {
	t.Helper()
	return start(t, db, func(c *participant.Config) {
		h.config(c)
		c.Service, c.Handler, c.Preparer, c.Actions = "hotel", nil, nil, actions
	})
}

// act calls an action as a coordinator does, and checks the status.
func act(t *testing.T, h http.Handler, tx, path, body string, want int, headers ...string) string {
	t.Helper()
	w := ask(h, tx, path, body, headers...)
	if w.Code != want {
		t.Fatalf("%s returned %d %s, want %d", path, w.Code, w.Body, want)
	}
	return w.Body.String()
}

func ask(h http.Handler, tx, path, body string, headers ...string) *httptest.ResponseRecorder {
	r := testkit.LocalRequest(http.MethodPost, "/assent/actions/"+path, strings.NewReader(body))
	r.Header.Set("Content-Type", "application/json")
	r.Header.Set("Idempotency-Key", tx+"/2/"+path[strings.LastIndex(path, "/")+1:])
	r.Header.Set("Assent-Service", "hotel")
	r.Header.Set("Assent-Cluster", cluster)
	for i := 0; i < len(headers); i += 2 {
		r.Header.Set(headers[i], headers[i+1])
	}
	w := httptest.NewRecorder()
	h.ServeHTTP(w, r)
	return w
}

func bookings(t *testing.T, db *sql.DB, want int) {
	t.Helper()
	if n := one(t, db, `SELECT count(*) FROM booking`); n != want {
		t.Fatalf("%d bookings, want %d", n, want)
	}
}

// An action takes effect once. Its undo reverses that effect, even if the undo call does not carry the action's result.
func doneOnceAndUndone(t *testing.T, in *hotel) {
	db := in.open(t)
	h := in.start(t, db, in.rooms()).Handler()
	tx := id(time.Now().UnixMilli())
	for range 3 {
		if got := act(t, h, tx, "book/do", `"Ada"`, 200); got != `{"room":1}` {
			t.Errorf("the result is %s", got)
		}
	}
	bookings(t, db, 1)
	act(t, h, tx, "book/do", `"Eve"`, 412) // neither done nor refused
	for range 3 {
		act(t, h, tx, "book/undo", `{"payload":"Ada","result":null}`, 200)
		bookings(t, db, 0)
	}
	act(t, h, tx, "book/do", `"Ada"`, 422)
	bookings(t, db, 0)
}

// An undo that arrives before the do keeps the action from ever taking effect.
func undoneBeforeDone(t *testing.T, in *hotel) {
	db := in.open(t)
	h := in.start(t, db, in.rooms()).Handler()
	tx := id(time.Now().UnixMilli())
	act(t, h, tx, "book/undo", `{"payload":"Ada","result":null}`, 200)
	act(t, h, tx, "book/do", `"Ada"`, 422)
	act(t, h, tx, "book/undo", `{"payload":"Ada","result":null}`, 200)
	bookings(t, db, 0)
}

// An action's refusal is permanent, because the coordinator may have aborted without an undo. An action that runs after
// the commit cannot refuse for good, and succeeds as soon as it can.
func refusedAction(t *testing.T, in *hotel) {
	db := in.open(t)
	full := true
	do := func(ctx context.Context, tx *sql.Tx, _ json.RawMessage) (json.RawMessage, error) {
		if _, err := tx.ExecContext(ctx, `INSERT INTO booking (guest) VALUES ('x')`); err != nil || !full {
			return nil, err
		}
		return nil, participant.No("the hotel is full")
	}
	undo := func(context.Context, *sql.Tx, json.RawMessage, json.RawMessage) error { return nil }
	h := in.start(t, db, map[string]participant.Action{"book": {Do: do, Undo: undo}, "note": {Do: do}}).Handler()
	tx, mail := id(time.Now().UnixMilli()), id(time.Now().UnixMilli())
	const answer = `{"refused":true,"reason":"the hotel is full"}`
	if got := act(t, h, tx, "book/do", `1`, 422); got != answer {
		t.Error(got)
	}
	late := id(time.Now().UnixMilli())
	for _, got := range []string{act(t, h, mail, "note/do", `1`, 422), act(t, h, late, "book/do", `1`, 422, "Assent-When", "after_commit")} {
		if got != `{"reason":"the hotel is full"}` {
			t.Errorf("a refusal that is not stored: %s", got)
		}
	}
	full = false
	if got := act(t, h, tx, "book/do", `1`, 422); got != answer {
		t.Error(got)
	}
	bookings(t, db, 0)
	act(t, h, mail, "note/do", `1`, 200)
	act(t, h, mail, "note/do", `1`, 200)
	bookings(t, db, 1)
	act(t, h, late, "book/do", `1`, 200, "Assent-When", "after_commit")
	bookings(t, db, 2)
}

// Calls from two leaders may arrive concurrently, even at two processes that share one database.
func askedTogether(t *testing.T, in *hotel) {
	db := in.open(t)
	handlers := []http.Handler{in.start(t, db, in.rooms()).Handler(), in.start(t, in.open(t), in.rooms()).Handler()}
	for _, undone := range []bool{false, true} {
		tx := id(time.Now().UnixMilli())
		var all sync.WaitGroup
		settled := func(h http.Handler, path, body string) {
			for end := time.Now().Add(deadline); ; {
				w := ask(h, tx, path, body)
				if w.Code == 200 || undone && w.Code == 422 {
					return
				}
				if w.Code != 503 || time.Now().After(end) {
					t.Errorf("%s returned %d %s", path, w.Code, w.Body)
					return
				}
			}
		}
		for i := range 16 {
			all.Go(func() { settled(handlers[i%2], "book/do", `"Ada"`) })
			if undone && i%4 == 0 {
				all.Go(func() { settled(handlers[i%2], "book/undo", `{"payload":"Ada","result":null}`) })
			}
		}
		all.Wait()
		bookings(t, db, 1) // of the first transaction
	}
}

// The rows of actions have their own watermark, and calls below that watermark change nothing.
func forgottenActions(t *testing.T, in *hotel) {
	db := in.open(t)
	p := start(t, db, func(c *participant.Config) {
		in.config(c)
		c.Service, c.Actions = "hotel", in.rooms()
	})
	h := p.Handler()
	now := time.Now().UnixMilli()
	old, late, next := id(now), id(now+1), id(now+3)
	act(t, h, old, "book/do", `"Ada"`, 200)
	// The watermark of prepared branches passes the action's transaction, but the action is not forgotten.
	c := of(prepareCall(next, `{"account":"a","amount":-1}`))
	c.ForgottenBelow = floorID(now + 2)
	vote(t, p, c, "yes")
	act(t, h, old, "book/do", `"Ada"`, 200)
	act(t, h, late, "book/do", `"Eve"`, 200)
	act(t, h, late, "book/undo", `{"payload":"Eve","result":null}`, 200)
	bookings(t, db, 1)
	act(t, h, next, "book/do", `"Bob"`, 200, "Assent-Shard", "0", "Assent-Shards", "1", "Assent-Forgotten-Below", floorID(now+2))
	testkit.Await(t, "the rows of forgotten actions are deleted", func() bool {
		return one(t, db, `SELECT count(*) FROM assent_action`) == 1
	})
	bookings(t, db, 2)
	other := in.start(t, in.open(t), in.rooms()).Handler() // has received no watermark
	for _, h := range []http.Handler{h, other} {
		act(t, h, old, "book/do", `"Ada"`, 412)
		act(t, h, old, "book/undo", `{"payload":"Ada","result":null}`, 412)
	}
	bookings(t, db, 2)
	act(t, other, next, "book/undo", `{"payload":"Bob","result":null}`, 200)
	bookings(t, db, 1)
}

// A call that is malformed, or meant for another service, has no effect.
func TestMalformedOrMisdirectedActionsHaveNoEffect(t *testing.T) {
	file := ledgerFile(t)
	in := &hotel{config: func(*participant.Config) {}, arg: "?"}
	db := openLedger(t, file)
	if _, err := db.Exec(`CREATE TABLE booking (room INTEGER PRIMARY KEY, guest TEXT NOT NULL)`); err != nil {
		t.Fatal(err)
	}
	h := in.start(t, db, in.rooms()).Handler()
	tx := id(time.Now().UnixMilli())
	for _, c := range []struct {
		path, body string
		want       int
		headers    []string
	}{
		{"spa/do", `1`, 404, nil},
		{"greet/undo", `{"payload":1}`, 404, nil},
		{"book/do", ``, 400, nil},
		{"book/do", `{`, 400, nil},
		{"book/undo", `"Ada"`, 400, nil},
		{"book/undo", `{}`, 400, nil},
		{"book/do", `"Ada"`, 400, []string{"Idempotency-Key", tx + "/2/undo"}},
		{"book/do", `"Ada"`, 400, []string{"Idempotency-Key", tx + "/0/do"}},
		{"book/do", `"Ada"`, 400, []string{"Idempotency-Key", "x"}},
		{"book/do", `"Ada"`, 400, []string{"Assent-Term", "x"}},
		{"book/do", `"Ada"`, 400, []string{"Assent-Shard", "1"}},
		{"book/do", `"Ada"`, 400, []string{"Assent-Shard", "1", "Assent-Shards", "1"}},
		{"book/do", `"Ada"`, 415, []string{"Content-Type", "text/plain"}},
		{"book/do", `"Ada"`, 421, []string{"Assent-Service", "motel"}},
		{"book/do", `"Ada"`, 421, []string{"Assent-Identity", "other"}},
		{"book/do", `7`, 422, nil},
	} {
		act(t, h, tx, c.path, c.body, c.want, c.headers...)
	}
	bookings(t, db, 0)
}
