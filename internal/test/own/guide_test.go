//go:build integration

package own

import (
	"context"
	"database/sql"
	"net/http"
	"os"
	"strings"
	"testing"

	"github.com/assent-tx/assent"
)

// The functions in this file are those of the guide. The other tests run them.

func placeOrder(ctx context.Context, client *assent.Client, db *sql.DB, id string, price int) error {
	shop := assent.OwnDatabase{Service: "shop-db", DB: db}
	return client.Run(ctx, func(ctx context.Context, tx *assent.Tx) error {
		return tx.Own(ctx, shop, func(ctx context.Context, local *sql.Tx) error {
			if _, err := local.ExecContext(ctx, `INSERT INTO orders (id) VALUES ($1)`, id); err != nil {
				return err
			}
			return tx.Defer(ctx, "bank", map[string]any{"op": "debit", "account": 1, "amount": price})
		}, assent.Exclusive("orders/"+id))
	})
}

func reserveHandler(client *assent.Client, db *sql.DB) http.HandlerFunc {
	stock := assent.OwnDatabase{Service: "stock-db", DB: db}
	return func(w http.ResponseWriter, r *http.Request) {
		item := r.FormValue("item")
		err := client.Join(r.Context(), r.Header, stock, func(ctx context.Context, local *sql.Tx) error {
			_, err := local.ExecContext(ctx, `INSERT INTO reservations (item) VALUES ($1)`, item)
			return err
		}, assent.Exclusive("items/"+item))
		if err != nil {
			http.Error(w, err.Error(), http.StatusConflict)
		}
	}
}

func TestGuideShowsThisCode(t *testing.T) {
	guide, err := os.ReadFile("../../../docs/guides/own-branches.md")
	check(t, err)
	source, err := os.ReadFile("guide_test.go")
	check(t, err)
	blocks := strings.Split(string(guide), "```go\n")[1:]
	if len(blocks) != 2 {
		t.Fatalf("the guide has %d blocks of Go, want 2", len(blocks))
	}
	for _, block := range blocks {
		if code, _, _ := strings.Cut(block, "```"); !strings.Contains(string(source), code) {
			t.Errorf("not in this file:\n%s", code)
		}
	}
}
