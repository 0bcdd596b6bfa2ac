package participant_test

import (
	"context"
	"database/sql"
	"encoding/json"
	"fmt"
	"testing"
	"time"

	"github.com/assent-tx/assent/internal/test/support/testkit"
	"github.com/assent-tx/assent/participant"
)

// A deferred foreign key violation causes a no vote, as on PostgreSQL, including in one phase
// and after executed operations. The connection remains usable.
func TestSQLiteDeferredForeignKeyViolationVotesNo(t *testing.T) {
	file := ledgerFile(t)
	openLedger(t, file)
	db, err := sql.Open("sqlite", "file:"+file+durable+"&_pragma=foreign_keys(1)")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { db.Close() })
	if _, err := db.Exec(`CREATE TABLE customer (id INTEGER PRIMARY KEY);
		CREATE TABLE purchase (customer INTEGER REFERENCES customer DEFERRABLE INITIALLY DEFERRED);
		INSERT INTO customer VALUES (1)`); err != nil {
		t.Fatal(err)
	}
	p := start(t, db, with(scripted(func(ctx context.Context, tx *sql.Tx, _ participant.Branch, customer string) (json.RawMessage, error) {
		_, err := tx.ExecContext(ctx, `INSERT INTO purchase VALUES (?)`, customer)
		return nil, err
	})))
	now := time.Now().UnixMilli()
	for i, onePhase := range []bool{false, true} {
		for j, executed := range []int{0, 1} {
			tx := id(now + int64(2*i+j))
			if executed > 0 {
				execute(t, p, executeCall(tx, 0, `"42"`), "null")
			}
			c := prepareRest(tx, executed, `"42"`, `"1"`)
			c.OnePhase = onePhase
			for range 2 {
				vote(t, p, c, "no")
			}
			good := prepareCall(id(now+10), `"1"`)
			good.OnePhase = onePhase
			vote(t, p, good, "yes")
		}
	}
	if n := one(t, db, `SELECT count(*) FROM purchase`); n != 4 {
		t.Errorf("%d purchases, want 4", n)
	}
}

// Startup waits for another process's long write, such as an index build, even if the driver
// has no busy timeout.
func TestStartWaitsForLongWrite(t *testing.T) {
	file := ledgerFile(t)
	held, err := openLedger(t, file).Begin()
	if err != nil {
		t.Fatal(err)
	}
	if _, err := held.Exec(`INSERT INTO entry VALUES ('x', 1, 'x', 1)`); err != nil {
		t.Fatal(err)
	}
	db, err := sql.Open("sqlite", "file:"+file+"?_pragma=journal_mode(WAL)&_pragma=synchronous(FULL)&_pragma=busy_timeout(0)")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { db.Close() })
	db.SetMaxIdleConns(-1) // so that the pool's statistics count the attempts
	started := make(chan error, 1)
	go func() {
		p, err := participant.New(t.Context(), participant.Config{Service: "ledger", DB: db, Dialect: participant.SQLite(), Handler: ledger{}})
		if err == nil {
			p.Close()
		}
		started <- err
	}()
	testkit.Await(t, "New retries", func() bool {
		select {
		case err := <-started:
			t.Fatalf("New did not wait: %v", err)
		default:
		}
		return db.Stats().MaxIdleClosed >= 60
	})
	if err := held.Commit(); err != nil {
		t.Fatal(err)
	}
	if err := <-started; err != nil {
		t.Error(err)
	}
}

// Each connection of a pool has its own setting, and New checks only one. A participant raises the setting of the others.
// It never lowers one, and an inbox changes none.
func TestSQLiteCommitsDurablyOnEveryConnection(t *testing.T) {
	const normal, full, extra = 1, 2, 3
	db := openLedger(t, ledgerFile(t))
	db.SetMaxOpenConns(1)
	var inTransaction int
	read := func(ctx context.Context, tx *sql.Tx) error {
		return tx.QueryRowContext(ctx, `PRAGMA synchronous`).Scan(&inTransaction)
	}
	check := func(what string, before, want int, transact func()) {
		t.Helper()
		testkit.Value(db.Exec(fmt.Sprint(`PRAGMA synchronous=`, before)))(t)
		inTransaction = -1
		if transact(); inTransaction != want {
			t.Errorf("%s on a connection with synchronous=%d ran with %d, want %d", what, before, inTransaction, want)
		}
	}

	inbox := testkit.Value(participant.NewInbox(t.Context(), participant.InboxConfig{Consumer: "mail", DB: db, Dialect: participant.SQLite()}))(t)
	check("an inbox", normal, normal, func() { testkit.Value(inbox.Handle(t.Context(), "message", read))(t) })
	inbox.Close()

	testkit.Value(db.Exec(`PRAGMA synchronous=FULL`))(t)
	db.SetMaxOpenConns(0)
	p := start(t, db, with(scripted(func(ctx context.Context, tx *sql.Tx, _ participant.Branch, _ string) (json.RawMessage, error) {
		return nil, read(ctx, tx)
	})))
	db.SetMaxOpenConns(1)
	now := time.Now().UnixMilli()
	for before, want := range map[int]int{0: full, normal: full, full: full, extra: extra} {
		prepared, executed := id(now+int64(before)), id(now+10+int64(before))
		check("a prepare", before, want, func() { vote(t, p, prepareCall(prepared, `"1"`), "yes") })
		check("an execute", before, want, func() { execute(t, p, executeCall(executed, 0, `"1"`), "null") })
		vote(t, p, prepareRest(executed, 1, `"1"`), "yes") // releases the connection
	}
}
