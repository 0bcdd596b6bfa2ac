package assenttest_test

import (
	"context"
	"database/sql"
	"encoding/json"
	"fmt"
	"net/http"
	"path/filepath"
	"strings"
	"testing"

	_ "modernc.org/sqlite"

	"github.com/assent-tx/assent/assenttest"
	"github.com/assent-tx/assent/participant"
)

// stock is a service built with the SDK. Each operation removes one unit of an item.
type stock struct{}

func (stock) Prepare(ctx context.Context, tx *sql.Tx, b participant.Branch) ([]json.RawMessage, error) {
	for _, item := range b.Operations {
		res, err := tx.ExecContext(ctx, `UPDATE item SET copies = copies - 1 WHERE name = ? AND copies > 0`, string(item))
		if err != nil {
			return nil, err
		}
		if n, err := res.RowsAffected(); err != nil || n == 0 {
			return nil, participant.No("sold out")
		}
	}
	return nil, nil
}

func (stock) Commit(context.Context, *sql.Tx, participant.Branch) error { return nil }

func (stock) Rollback(ctx context.Context, tx *sql.Tx, b participant.Branch) error {
	for _, item := range b.Operations {
		if _, err := tx.ExecContext(ctx, `UPDATE item SET copies = copies + 1 WHERE name = ?`, string(item)); err != nil {
			return err
		}
	}
	return nil
}

func openStock(t *testing.T) (*participant.Participant, *sql.DB) {
	db, err := sql.Open("sqlite", "file:"+filepath.Join(t.TempDir(), "stock.db")+"?_pragma=journal_mode(WAL)&_pragma=synchronous(FULL)&_pragma=busy_timeout(5000)")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = db.Close() })
	if _, err := db.ExecContext(t.Context(), `CREATE TABLE item (name TEXT, copies INT); INSERT INTO item VALUES ('"book"', 2)`); err != nil {
		t.Fatal(err)
	}
	p, err := participant.New(t.Context(), participant.Config{Service: "stock", DB: db, Dialect: participant.SQLite(), Handler: stock{}})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(p.Close)
	return p, db
}

// A real service and a fake one can take part in the same transaction.
func TestRealAndFakeServicesShareATransaction(t *testing.T) {
	p, db := openStock(t)
	c := assenttest.Start(t)
	c.Register("stock", p.Handler(), p.Registration)
	bank := c.Service("bank")

	if _, err := submit(t, c, 0, "book", "stock", "bank"); err != nil {
		t.Fatal(err)
	}
	bank.Answer(assenttest.No("no money"))
	if _, err := submit(t, c, 0, "book", "stock", "bank"); err == nil {
		t.Fatal("the order committed without payment")
	}
	bank.RolledBack(1)
	left := 0
	for left != 1 && t.Context().Err() == nil { // the stock service may receive the outcome later
		if err := db.QueryRowContext(t.Context(), `SELECT copies FROM item`).Scan(&left); err != nil {
			t.Fatal(err)
		}
	}
}

func TestCoordinatorsMayShareAServicesDatabase(t *testing.T) {
	for name, boundTo := range map[string]string{"a new database": "", "the database of a developer's node": strings.Repeat("d", 32)} {
		t.Run(name, func(t *testing.T) {
			p, db := openStock(t)
			if _, err := db.ExecContext(t.Context(), `INSERT INTO assent_cluster (cluster) SELECT ?1 WHERE ?1 <> ''`, boundTo); err != nil {
				t.Fatal(err)
			}
			for range 2 {
				c := assenttest.Start(t)
				c.Register("stock", p.Handler(), p.Registration)
				if _, err := submit(t, c, 0, "book", "stock"); err != nil {
					t.Fatal(err)
				}
			}
		})
	}
}

// Any HTTP handler that follows the participant protocol can take part.
func TestPlainHandlerCanParticipate(t *testing.T) {
	c := assenttest.Start(t)
	c.Register("mail", http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		fmt.Fprint(w, map[string]string{"/prepare": `{"vote":"yes"}`, "/commit": `{"outcome":"committed"}`}[r.URL.Path])
	}), nil)
	if got, err := submit(t, c, 0, 1, "mail"); err != nil || !got.Committed() {
		t.Errorf("got %+v, %v; want a commit", got, err)
	}
}
