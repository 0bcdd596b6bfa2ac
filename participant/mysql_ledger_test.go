package participant_test

import (
	"bytes"
	"context"
	"database/sql"
	"encoding/json"
	"errors"
	"io"
	"log/slog"
	"net"
	"testing"
	"time"

	"github.com/go-sql-driver/mysql"

	"github.com/assent-tx/assent/internal/test/support/mysqltest"
	"github.com/assent-tx/assent/internal/test/support/testkit"
	"github.com/assent-tx/assent/participant"
)

// mysqlLedgerDatabase creates a database with the ledger's tables and returns its name.
func mysqlLedgerDatabase(t *testing.T, s *mysqltest.Server) string {
	t.Helper()
	return s.Database(t,
		`CREATE TABLE account (name VARCHAR(200) PRIMARY KEY, balance BIGINT NOT NULL, reserved BIGINT NOT NULL DEFAULT 0, CHECK (balance < 1000))`,
		`CREATE TABLE reservation (txn CHAR(36), branch BIGINT, account VARCHAR(200), amount BIGINT, KEY (txn, branch))`,
		`CREATE TABLE entry (txn CHAR(36), branch BIGINT, account VARCHAR(200), amount BIGINT, KEY (txn))`)
}

// mysqlLedger is the ledger on MySQL. As a Handler it reserves, and as a Preparer it posts directly.
type mysqlLedger struct {
	direct bool
}

func (l mysqlLedger) Prepare(ctx context.Context, tx *sql.Tx, b participant.Branch) ([]json.RawMessage, error) {
	return postAll(b, l.post(ctx, tx, b))
}

func (l mysqlLedger) Execute(ctx context.Context, tx *sql.Tx, b participant.Branch) (json.RawMessage, error) {
	var observe struct{ Entries string }
	if err := json.Unmarshal(b.Operations[b.Executed], &observe); err == nil && observe.Entries != "" {
		var count []byte
		err := tx.QueryRowContext(ctx, `SELECT count(*) FROM entry WHERE account = ?`, observe.Entries).Scan(&count)
		return count, err
	}
	return postOne(b, l.post(ctx, tx, b))
}

func (l mysqlLedger) post(ctx context.Context, tx *sql.Tx, b participant.Branch) func(posting) (int64, error) {
	return func(p posting) (free int64, err error) {
		table, posted, reserved := "reservation", int64(0), max(-p.Amount, 0)
		if l.direct {
			table, posted, reserved = "entry", p.Amount, 0
		}
		if _, err := tx.ExecContext(ctx, `INSERT INTO account VALUES (?, 100 + ?, ?) ON DUPLICATE KEY UPDATE balance = balance + ?, reserved = reserved + ?`,
			p.Account, posted, reserved, posted, reserved); err != nil {
			return 0, err
		}
		if err := tx.QueryRowContext(ctx, `SELECT balance - reserved FROM account WHERE name = ?`, p.Account).Scan(&free); err != nil {
			return 0, err
		}
		_, err = tx.ExecContext(ctx, `INSERT INTO `+table+` VALUES (?, ?, ?, ?)`, b.Transaction, b.Number, p.Account, p.Amount)
		return free, err
	}
}

func (mysqlLedger) Commit(ctx context.Context, tx *sql.Tx, b participant.Branch) error {
	if _, err := tx.ExecContext(ctx, `INSERT INTO entry SELECT * FROM reservation WHERE txn = ? AND branch = ?`, b.Transaction, b.Number); err != nil {
		return err
	}
	return releaseReservations(ctx, tx, b, 1)
}

func (mysqlLedger) Rollback(ctx context.Context, tx *sql.Tx, b participant.Branch) error {
	return releaseReservations(ctx, tx, b, 0)
}

func releaseReservations(ctx context.Context, tx *sql.Tx, b participant.Branch, factor int64) error {
	for _, op := range b.Operations {
		var p posting
		if err := json.Unmarshal(op, &p); err != nil {
			return err
		}
		if _, err := tx.ExecContext(ctx, `UPDATE account SET balance = balance + ?, reserved = reserved - ? WHERE name = ?`,
			factor*p.Amount, max(-p.Amount, 0), p.Account); err != nil {
			return err
		}
	}
	_, err := tx.ExecContext(ctx, `DELETE FROM reservation WHERE txn = ? AND branch = ?`, b.Transaction, b.Number)
	return err
}

// withMySQL configures the ledger with MySQLPrepared if xa is set, and otherwise with MySQL.
func withMySQL(xa bool, changes ...func(*participant.Config)) func(*participant.Config) {
	return func(c *participant.Config) {
		c.Dialect, c.Handler = participant.MySQL(), mysqlLedger{}
		if xa {
			c.Dialect, c.Handler, c.Preparer = participant.MySQLPrepared(), nil, mysqlLedger{direct: true}
		}
		c.Isolation, c.LockTimeout, c.ForgetInterval = sql.LevelReadCommitted, time.Second, 10*time.Millisecond
		for _, change := range changes {
			change(c)
		}
	}
}

// withWork replaces the ledger's Prepare.
func withWork(work preparer) func(*participant.Config) {
	return func(c *participant.Config) {
		if c.Preparer != nil {
			c.Preparer = work
		} else {
			c.Handler = handler{prepare: work}
		}
	}
}

func eachMySQLDialect(t *testing.T, run func(t *testing.T, xa bool)) {
	t.Run("handler", func(t *testing.T) { run(t, false) })
	t.Run("xa", func(t *testing.T) { run(t, true) })
}

func withLog(w io.Writer) func(*participant.Config) {
	return func(c *participant.Config) { c.Logger = slog.New(slog.NewTextHandler(w, nil)) }
}

// openIntercepted returns a pool that calls write with each outgoing packet, instead of sending the packet
// to the server.
func openIntercepted(t *testing.T, s *mysqltest.Server, database string, write func(conn net.Conn, packet []byte) (int, error)) *sql.DB {
	t.Helper()
	cfg, err := mysql.ParseDSN(s.DSN(database) + "?interpolateParams=true")
	if err != nil {
		t.Fatal(err)
	}
	cfg.Logger = &mysql.NopLogger{}
	cfg.DialFunc = func(ctx context.Context, network, address string) (net.Conn, error) {
		conn, err := new(net.Dialer).DialContext(ctx, network, address)
		if err != nil {
			return nil, err
		}
		return interceptedConn{conn, write}, nil
	}
	connector, err := mysql.NewConnector(cfg)
	if err != nil {
		t.Fatal(err)
	}
	db := sql.OpenDB(connector)
	t.Cleanup(func() { db.Close() })
	return db
}

type interceptedConn struct {
	net.Conn
	write func(net.Conn, []byte) (int, error)
}

func (c interceptedConn) Write(packet []byte) (int, error) { return c.write(c.Conn, packet) }

// statementIn returns the statement in a packet, and reports whether it has the prefix.
func statementIn(packet []byte, prefix string) ([]byte, bool) {
	i := bytes.Index(packet, []byte(prefix))
	return packet[max(i, 0):], i >= 0
}

// retryCall retries a call as the coordinator does, until it succeeds.
func retryCall[T any](t *testing.T, call func(context.Context, *participant.Call) (T, error), c *participant.Call) (result T) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 3*deadline)
	defer cancel()
	for {
		result, err := call(ctx, of(c))
		if err == nil {
			return result
		}
		if ctx.Err() != nil || errors.Is(err, participant.ErrStale) {
			t.Errorf("%s: %v", c.Phase, err)
			return result
		}
		time.Sleep(10 * time.Millisecond)
	}
}

// awaitCount waits until a query returns want.
func awaitCount(t *testing.T, db *sql.DB, want int, query string, args ...any) {
	t.Helper()
	if !testkit.Poll(func() bool { return one(t, db, query, args...) == want }) {
		t.Fatalf("%s: got %d, want %d", query, one(t, db, query, args...), want)
	}
}

func expectCount(t *testing.T, db *sql.DB, want int, query string, args ...any) {
	t.Helper()
	if got := one(t, db, query, args...); got != want {
		t.Errorf("%s: got %d, want %d", query, got, want)
	}
}

func mustSQL(t *testing.T, s *mysqltest.Server, database string, statements ...string) {
	t.Helper()
	if err := s.SQL(context.Background(), database, statements...); err != nil {
		t.Fatal(err)
	}
}

func newID() string { return id(time.Now().UnixMilli()) }
