//go:build integration

package local

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/assent-tx/assent"
	"github.com/assent-tx/assent/assenttest"
	"github.com/assent-tx/assent/internal/agent"
	"github.com/assent-tx/assent/internal/agent/postgres"
	"github.com/assent-tx/assent/internal/test/support/pgtest"
	"github.com/assent-tx/assent/internal/test/support/testkit"
)

func newClient() (*assent.Client, error) {
	return assent.New(assent.Config{FailFast: true}) // an outage must not use up the database's connections
}

func placeOrder(ctx context.Context, client *assent.Client, db *sql.DB, id string, price int) error {
	tx, err := db.BeginTx(ctx, nil)
	if err != nil {
		return err
	}
	defer func() { _ = tx.Rollback() }()
	err = tx.QueryRowContext(ctx, `INSERT INTO orders (id) VALUES ($1) ON CONFLICT DO NOTHING RETURNING id`, id).Scan(&id)
	if err != nil {
		return err // sql.ErrNoRows for a duplicate
	}
	_, err = client.Commit(ctx, assent.Local("shop-db", tx), assent.Submission{
		IdempotencyKey: new("order/" + id),
		Operations:     []assent.Operation{{Service: "bank", Payload: map[string]any{"op": "debit", "account": 1, "amount": price}}},
	})
	return err
}

func checkOut(ctx context.Context, client *assent.Client, db *sql.DB, id string, price int) (string, error) {
	switch err := placeOrder(ctx, client, db, id, price); {
	case err == nil:
		return "placed", nil
	case !errors.Is(err, sql.ErrNoRows):
		return "", err
	}
	switch outcome, err := client.Outcome(ctx, "order/"+id); {
	case err != nil:
		return "", err
	case outcome.State != assent.KeyCommitted:
		return "", fmt.Errorf("order %s is stored, but its payment is %s", id, outcome.State)
	}
	return "already placed", nil
}

func placeOrderFirst(ctx context.Context, client *assent.Client, db *sql.DB, id string, price int) error {
	_, err := client.ReserveFirst(ctx, assent.Submission{
		IdempotencyKey: new("order/" + id),
		Operations:     []assent.Operation{{Service: "bank", Payload: map[string]any{"op": "debit", "account": 1, "amount": price}}},
	}, assent.Work("shop-db", db, func(ctx context.Context, tx *sql.Tx, _ *assent.Transaction) error {
		_, err := tx.ExecContext(ctx, `INSERT INTO orders (id) VALUES ($1)`, id)
		return err
	}))
	if _, ok := errors.AsType[*assent.ReplayedError](err); ok {
		return nil // a double click
	}
	return err
}

func (s *system) guideOrder(t *testing.T) {
	guide, err := os.ReadFile("../../../../docs/guides/go-client.md")
	testkit.NoError(t, err)
	source, err := os.ReadFile("postgres_test.go")
	testkit.NoError(t, err)
	for _, block := range strings.Split(string(guide), "```go\n")[1:4] {
		if example, _, _ := strings.Cut(block, "```"); !strings.Contains(string(source), example) {
			t.Errorf("this example of the guide is not in this file:\n%s", example)
		}
	}
	configured, err := newClient()
	testkit.NoError(t, err)
	configured.Close()

	s = s.withDeclaredBank(t)
	client, db := s.failFastClient(t), s.open(t, s.admin, "guide_shop")
	results := make([]string, 3)
	var clicks sync.WaitGroup
	for i := range results {
		clicks.Go(func() {
			var err error
			if results[i], err = checkOut(t.Context(), client, db, "4711", 70); err != nil {
				t.Error(err)
			}
		})
	}
	clicks.Wait()
	slices.Sort(results)
	if want := []string{"already placed", "already placed", "placed"}; !slices.Equal(results, want) {
		t.Errorf("the clicks got %q, want %q", results, want)
	}
	_, err = checkOut(t.Context(), client, db, "4712", 70)
	wantError(t, err, "insufficient balance")
	for range 3 {
		clicks.Go(func() {
			if err := placeOrderFirst(t.Context(), client, db, "4713", 20); err != nil {
				t.Error(err)
			}
		})
	}
	clicks.Wait()
	wantError(t, placeOrderFirst(t.Context(), client, db, "4714", 20), "insufficient balance")
	orders := s.sql(t, "guide_shop", `SELECT string_agg(id, ' ' ORDER BY id) FROM orders`)
	if balance := s.sql(t, "guide_bank", `SELECT balance FROM account`); orders != "4711 4713" || balance != "10" {
		t.Errorf("the orders are %q and the balance is %s, want 4711, 4713 and 10", orders, balance)
	}
}

// withDeclaredBank returns another system on the same server, whose bank is an agent with the guide's operations file.
func (s *system) withDeclaredBank(t *testing.T) *system {
	guide, err := os.ReadFile("../../../../docs/guides/sdks.md")
	testkit.NoError(t, err)
	_, operations, _ := strings.Cut(string(guide), "```yaml\n")
	operations, _, _ = strings.Cut(operations, "```")
	bank := &postgres.Settings{Connection: agent.Connection{DSN: s.dsn(s.admin, "guide_bank")}}
	bank.Operations = filepath.Join(t.TempDir(), "bank.yaml")
	testkit.NoError(t, os.WriteFile(bank.Operations, []byte(operations), 0o600))
	s.sql(t, s.adminDatabase, `CREATE DATABASE guide_shop`, `CREATE DATABASE guide_bank`)
	s.sql(t, "guide_shop", `CREATE TABLE orders (id text PRIMARY KEY, price int)`)
	s.sql(t, "guide_bank", `CREATE TABLE account (id int PRIMARY KEY, balance bigint NOT NULL)`, `INSERT INTO account VALUES (1, 100)`)

	other := &system{server: s.server, Coordinator: assenttest.Start(t)}
	other.startAgentOf(t, "shop-db", s.settings(s.dsn(s.admin, "guide_shop")))
	other.startAgentOf(t, "bank", bank)
	return other
}

func (s *system) nativePgx(t *testing.T) {
	ctx, order := t.Context(), assent.NewID()
	pool, err := pgxpool.New(ctx, s.dsn("app", "shop"))
	testkit.NoError(t, err)
	defer pool.Close()
	tx, err := pool.Begin(ctx)
	testkit.NoError(t, err)
	defer func() { _ = tx.Rollback(ctx) }()
	_, err = tx.Exec(ctx, insertOrder(order)+`; NOTIFY jobs`) // a prepared transaction cannot notify
	testkit.NoError(t, err)

	nested, err := tx.Begin(ctx)
	testkit.NoError(t, err)
	_, err = s.Client.Commit(ctx, assent.LocalPgx("shop-db", nested), payment(order))
	wantError(t, err, "nested transaction")

	_, err = s.Client.Commit(ctx, assent.LocalPgx("shop-db", tx), payment(order))
	testkit.NoError(t, err)
	s.want(t, order, 1, 1)
}

const violateDeferred = `CREATE TEMP TABLE seat (n int UNIQUE INITIALLY DEFERRED); INSERT INTO seat VALUES (1), (1)`

func (s *system) deferredConstraint(t *testing.T) {
	for _, client := range []*assent.Client{s.failFastClient(t), s.Client} { // only the latter knows the dialect
		for _, begin := range s.adapters(t) {
			local, order := begin(), assent.NewID()
			testkit.NoError(t, local.Exec(t.Context(), violateDeferred))
			submission := payment(order)
			submission.ID = assent.NewID()
			_, err := client.Commit(t.Context(), local, submission)
			wantError(t, err, "23505")
			_, err = client.Get(t.Context(), submission.ID)
			wantError(t, err, "NOT_FOUND")
		}
	}
}

// unpreparedStatements commits behind a pooler whose one server connection has the prepared statements of all clients.
func (s *system) unpreparedStatements(t *testing.T, pg *pgtest.Cluster) {
	dsn := pg.Bouncer(t, "pool_mode = transaction", "default_pool_size = 1").DSN("shop")
	for range 2 {
		conn, err := pgx.Connect(t.Context(), dsn)
		testkit.NoError(t, err)
		t.Cleanup(func() { _ = conn.Close(context.WithoutCancel(t.Context())) })
		tx, err := conn.Begin(t.Context())
		testkit.NoError(t, err)
		local, order := assent.LocalPgx("shop-db", tx), assent.NewID()
		testkit.NoError(t, local.Exec(t.Context(), insertOrder(order)))
		_, err = s.failFastClient(t).Commit(t.Context(), local, payment(order))
		testkit.NoError(t, err)
		s.want(t, order, 1, 1)
	}
}

// narrowTx implements only the methods that Commit needs. Any other panics.
type narrowTx struct {
	pgx.Tx
	local assent.LocalTx
}

func (n narrowTx) Exec(ctx context.Context, statement string, _ ...any) (pgconn.CommandTag, error) {
	return pgconn.CommandTag{}, n.local.Exec(ctx, statement)
}
func (n narrowTx) Commit(ctx context.Context) error   { return n.local.Commit(ctx) }
func (n narrowTx) Rollback(ctx context.Context) error { return n.local.Rollback(ctx) }

func (s *system) handWrittenAdapters(t *testing.T) {
	local, order := s.order(t)
	_, err := s.failFastClient(t).Commit(t.Context(), assent.LocalPgx("shop-db", narrowTx{local: local}), payment(order))
	testkit.NoError(t, err)
	s.want(t, order, 1, 1)

	local, order = s.order(t)
	testkit.NoError(t, local.Exec(t.Context(), strings.ReplaceAll(violateDeferred, "seat", "late_seat")))
	late := local
	late.Query = nil
	late.Commit = func(ctx context.Context) error {
		return errors.Join(local.Exec(ctx, `DELETE FROM late_seat`), local.Commit(ctx))
	}
	_, err = s.Client.Commit(t.Context(), late, payment(order))
	testkit.NoError(t, err)
	s.want(t, order, 1, 1)
}

func (s *system) rejectedCommit(t *testing.T) {
	local, order := s.order(t)
	local.Query = nil // as in a hand-written adapter
	testkit.NoError(t, local.Exec(t.Context(), violateDeferred))
	_, err := s.Client.Commit(t.Context(), local, payment(order))
	wantKind(t, err, "aborted")
	if cause, ok := errors.AsType[*pgconn.PgError](err); !ok || cause.Code != "23505" {
		t.Errorf("error = %v, want it to wrap the unique violation", err)
	}
	s.want(t, order, 0, 0)
}

func (s *system) prepareVotesNo(t *testing.T) {
	order := assent.NewID()
	submission := payment(order)
	submission.Operations = append(submission.Operations, atShop(insertOrder(order)))
	_, err := s.Client.Submit(t.Context(), submission)
	wantKind(t, err, "aborted")
	wantError(t, err, "max_prepared_transactions")
	s.want(t, order, 0, 0)
}

func (s *system) wrongSearchPath(t *testing.T) {
	local, order := s.order(t)
	testkit.NoError(t, local.Exec(t.Context(), `SET LOCAL search_path = tenant`))
	_, err := s.Client.Commit(t.Context(), local, payment(order))
	wantError(t, err, "not on the search path")
	s.want(t, order, 0, 0)
}
