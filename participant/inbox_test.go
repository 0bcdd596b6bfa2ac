package participant_test

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/assent-tx/assent/participant"
)

func TestInboxOnSQLite(t *testing.T) {
	file := ledgerFile(t)
	testInbox(t, participant.SQLite(), func() *sql.DB { return openLedger(t, file) }, sql.LevelDefault)
}

func startInbox(t *testing.T, cfg participant.InboxConfig) *participant.Inbox {
	t.Helper()
	inbox, err := participant.NewInbox(t.Context(), cfg)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(inbox.Close)
	return inbox
}

func addEntry(ctx context.Context, tx *sql.Tx) error {
	_, err := tx.ExecContext(ctx, `INSERT INTO entry (amount) VALUES (1)`)
	return err
}

// testInbox tests an inbox on one database. Each call of open returns the pool of another process.
func testInbox(t *testing.T, dialect participant.Dialect, open func() *sql.DB, level sql.IsolationLevel) {
	db := open()
	consumer := func(t *testing.T, name string) *participant.Inbox {
		return startInbox(t, participant.InboxConfig{Consumer: name, DB: open(), Dialect: dialect, Isolation: level})
	}
	handle := func(t *testing.T, inbox *participant.Inbox, id string, want bool) {
		t.Helper()
		if ran, err := inbox.Handle(t.Context(), id, addEntry); err != nil || ran != want {
			t.Errorf("id %.40q: ran %t, %v; want %t", id, ran, err, want)
		}
	}
	run := func(name string, entries int, test func(t *testing.T)) {
		t.Run(name, func(t *testing.T) {
			before := one(t, db, `SELECT count(*) FROM entry`)
			test(t)
			expectCount(t, db, before+entries, `SELECT count(*) FROM entry`)
		})
	}

	long := strings.Repeat("x", 1<<20)
	ids := []string{"a", "A", "a ", "á", "a\x00", "a\x00b", "\xff", "\xfe", "🙂", "🙃", "1", "01", "1.0", `'; --\`, long + "a", long + "b"}
	run("distinct ids", len(ids), func(t *testing.T) {
		for _, isNew := range []bool{true, false} {
			inbox := consumer(t, "billing")
			for _, id := range ids {
				handle(t, inbox, id, isNew)
			}
			if _, err := inbox.Handle(t.Context(), "", addEntry); !errors.Is(err, participant.ErrNoMessageID) {
				t.Errorf("empty id: %v", err)
			}
		}
	})
	run("distinct consumers", 3, func(t *testing.T) {
		for _, name := range []string{"Billing", "billing ", "büro"} {
			handle(t, consumer(t, name), "a", true)
		}
	})
	run("failing handlers", 1, func(t *testing.T) {
		inbox := consumer(t, "billing")
		for name, fail := range map[string]func(context.Context, *sql.Tx, context.CancelFunc) error{
			"error":    func(context.Context, *sql.Tx, context.CancelFunc) error { return errDisk },
			"panic":    func(context.Context, *sql.Tx, context.CancelFunc) error { panic(errDisk) },
			"canceled": func(_ context.Context, _ *sql.Tx, cancel context.CancelFunc) error { cancel(); return nil },
			"rollback": func(ctx context.Context, tx *sql.Tx, _ context.CancelFunc) error {
				_, err := tx.ExecContext(ctx, `ROLLBACK`)
				return err
			},
		} {
			func() {
				ctx, cancel := context.WithCancel(t.Context())
				defer cancel()
				defer func() {
					if r := recover(); (r != nil) != (name == "panic") {
						t.Errorf("%s: recovered %v", name, r)
					}
				}()
				ran, err := inbox.Handle(ctx, "failing", func(ctx context.Context, tx *sql.Tx) error {
					return errors.Join(addEntry(ctx, tx), fail(ctx, tx, cancel))
				})
				if ran || err == nil || name == "error" && !errors.Is(err, errDisk) {
					t.Errorf("%s: ran %t, %v", name, ran, err)
				}
			}()
		}
		handle(t, inbox, "failing", true)
	})
	const messages, duplicates = 10, 6
	run("concurrent duplicates", messages, func(t *testing.T) {
		inboxes := []*participant.Inbox{consumer(t, "billing"), consumer(t, "billing")}
		for message := range messages {
			var wg sync.WaitGroup
			var calls, succeeded atomic.Int32
			for i := range duplicates {
				wg.Go(func() {
					ran, err := inboxes[i%2].Handle(t.Context(), fmt.Sprint("race", message), func(ctx context.Context, tx *sql.Tx) error {
						if err := addEntry(ctx, tx); err != nil || calls.Add(1) > 1 {
							return err
						}
						return errDisk // the first fails, so a waiting duplicate must take over
					})
					if ran {
						succeeded.Add(1)
					} else if err != nil && !errors.Is(err, errDisk) {
						t.Error(err)
					}
				})
			}
			wg.Wait()
			if succeeded.Load() != 1 {
				t.Errorf("message %d was handled %d times", message, succeeded.Load())
			}
		}
	})
	run("caller's transaction", 0, func(t *testing.T) {
		inbox := consumer(t, "billing")
		for _, end := range []func(*sql.Tx) error{(*sql.Tx).Rollback, (*sql.Tx).Commit} {
			tx, err := db.Begin()
			if err != nil {
				t.Fatal(err)
			}
			for _, want := range []bool{true, false} {
				if isNew, err := inbox.Record(t.Context(), tx, "batch"); err != nil || isNew != want {
					t.Errorf("new %t, %v; want %t", isNew, err, want)
				}
			}
			if err := end(tx); err != nil {
				t.Fatal(err)
			}
		}
		handle(t, inbox, "batch", false)
	})
	run("cleanup", 1, func(t *testing.T) {
		handle(t, consumer(t, "audit"), "recent", true)
		rows, old := []string{"('other', 'x', 0)"}, time.Now().Add(-8*24*time.Hour).UnixMilli()
		for i := range 1200 { // several batches
			rows = append(rows, fmt.Sprintf("('audit', '%d', %d)", i, old))
		}
		if _, err := db.Exec(`INSERT INTO assent_inbox VALUES ` + strings.Join(rows, ", ")); err != nil {
			t.Fatal(err)
		}
		inbox := consumer(t, "audit")
		awaitCount(t, db, 1, `SELECT count(*) FROM assent_inbox WHERE consumer = 'audit'`)
		expectCount(t, db, 1, `SELECT count(*) FROM assent_inbox WHERE consumer = 'other'`)
		handle(t, inbox, "recent", false)
	})
	run("expiry", 1, func(t *testing.T) {
		handle(t, startInbox(t, participant.InboxConfig{Consumer: "brief", DB: db, Dialect: dialect, Retention: 50 * time.Millisecond}), "a", true)
		awaitCount(t, db, 0, `SELECT count(*) FROM assent_inbox WHERE consumer = 'brief'`)
	})
}

func TestInboxRejectsBadConfig(t *testing.T) {
	db := openLedger(t, ledgerFile(t))
	for want, cfg := range map[string]participant.InboxConfig{
		"Consumer is empty": {DB: db, Dialect: participant.SQLite()},
		"at most 255 bytes": {Consumer: strings.Repeat("x", 256), DB: db, Dialect: participant.SQLite()},
		"DB is nil":         {Consumer: "c", Dialect: participant.SQLite()},
		"Dialect":           {Consumer: "c", DB: db},
		"Retention":         {Consumer: "c", DB: db, Dialect: participant.SQLite(), Retention: -1},
		"version":           {Consumer: "c", DB: db, Dialect: participant.MySQL()},
	} {
		if _, err := participant.NewInbox(t.Context(), cfg); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want an error with %q", err, want)
		}
	}
}
