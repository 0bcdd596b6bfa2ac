//go:build integration

package local

import (
	"context"
	"database/sql"
	"errors"
	"os"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/assent-tx/assent"
)

func placeOrder(ctx context.Context, client *assent.Client, db *sql.DB, id string, price int) error {
	tx, err := db.BeginTx(ctx, nil)
	if err != nil {
		return err
	}
	defer func() { _ = tx.Rollback() }()
	if _, err := tx.ExecContext(ctx, `INSERT INTO orders (id) VALUES ($1)`, id); err != nil {
		return err
	}
	_, err = client.Commit(ctx, assent.Local("shop-db", tx), assent.Submission{Operations: []assent.Operation{
		{Service: "bank", Payload: map[string]any{"op": "debit", "account": 1, "amount": price}},
	}})
	return err
}

func (s *system) guideOrder(t *testing.T) {
	guide, err := os.ReadFile("../../../docs/guides/go-client.md")
	check(t, err)
	source, err := os.ReadFile("postgres_test.go")
	check(t, err)
	first, _, _ := strings.Cut(strings.Split(string(guide), "```go\n")[1], "```")
	if !strings.Contains(string(source), first) {
		t.Errorf("the guide's first example is not in this file:\n%s", first)
	}
	check(t, placeOrder(t.Context(), s.Client, s.db, "4711", 4711))
	s.want(t, "4711", 1, 1)
}

func (s *system) nativePgx(t *testing.T) {
	ctx, order := t.Context(), assent.NewID()
	pool, err := pgxpool.New(ctx, s.dsn("app", "shop"))
	check(t, err)
	defer pool.Close()
	tx, err := pool.Begin(ctx)
	check(t, err)
	defer func() { _ = tx.Rollback(ctx) }()
	_, err = tx.Exec(ctx, insertOrder(order)+`; NOTIFY jobs`) // a prepared transaction cannot notify
	check(t, err)

	nested, err := tx.Begin(ctx)
	check(t, err)
	_, err = s.Client.Commit(ctx, assent.LocalPgx("shop-db", nested), payment(order))
	wantError(t, err, "nested transaction")

	_, err = s.Client.Commit(ctx, assent.LocalPgx("shop-db", tx), payment(order))
	check(t, err)
	s.want(t, order, 1, 1)
}

func (s *system) rejectedCommit(t *testing.T) {
	local, order := s.order(t)
	check(t, local.Exec(t.Context(), `CREATE TEMP TABLE seat (n int UNIQUE INITIALLY DEFERRED); INSERT INTO seat VALUES (1), (1)`))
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
	check(t, local.Exec(t.Context(), `SET LOCAL search_path = tenant`))
	_, err := s.Client.Commit(t.Context(), local, payment(order))
	wantError(t, err, "not on the search path")
	s.want(t, order, 0, 0)
}

func (c *checks) manualCheck(t *testing.T) {
	guide, err := os.ReadFile("../../../docs/guides/local-commit.md")
	check(t, err)
	blocks := strings.Split(string(guide), "```sql\n")
	script, _, _ := strings.Cut(blocks[len(blocks)-1], "```")
	yes, no := assent.NewID(), assent.NewID()
	c.commit(t, yes)
	for id, want := range map[string]string{yes: "t", no: "f"} {
		if got := c.sql(t, c.name, strings.ReplaceAll(script, "'ID'", "'"+id+"/1'")); got != want {
			t.Errorf("committed = %q, want %q", got, want)
		}
	}
	if c.commit(t, no) {
		t.Error("a mark succeeded after the check")
	}
}
