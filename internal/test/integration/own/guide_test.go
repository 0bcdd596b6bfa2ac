//go:build integration

package own

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"net/url"
	"os"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/jackc/pgx/v5/stdlib"

	"github.com/assent-tx/assent"
	"github.com/assent-tx/assent/internal/test/support/testkit"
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
		})
	}, assent.WithBranch(shop, assent.Exclusive("orders/"+id)))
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

func reserve(ctx context.Context, tx *assent.Tx, stockURL, item string) error {
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, stockURL+"?item="+url.QueryEscape(item), nil)
	if err != nil {
		return err
	}
	maps.Copy(req.Header, tx.Headers())
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusOK {
		return fmt.Errorf("reserve %s: %s", item, resp.Status)
	}
	return nil
}

func openShop(dsn string) (*sql.DB, error) {
	config, err := pgx.ParseConfig(dsn)
	if err != nil {
		return nil, err
	}
	return sql.OpenDB(assent.Connector(stdlib.GetConnector(*config))), nil
}

func shopOnPool(pool *pgxpool.Pool) assent.OwnDatabase {
	db := sql.OpenDB(assent.Connector(stdlib.GetPoolConnector(pool)))
	db.SetMaxIdleConns(0) // idle connections belong to pool
	db.SetMaxOpenConns(int(pool.Config().MaxConns))
	return assent.OwnDatabase{Service: "shop-db", DB: db}
}

// More orders than connections each query the pool inside their branch.
func (s *system) pgxPool(t *testing.T) {
	pool, err := pgxpool.New(t.Context(), s.server.DSN("shop")+"&pool_max_conns=4")
	testkit.NoError(t, err)
	defer pool.Close()
	shop := shopOnPool(pool)
	defer shop.DB.Close()
	ended := make(chan error, 8)
	for i := range cap(ended) {
		go func() {
			ended <- s.Client.Run(t.Context(), func(ctx context.Context, tx *assent.Tx) error {
				return tx.Own(ctx, shop, func(ctx context.Context, local *sql.Tx) error {
					return errors.Join(statements(insertOrder(fmt.Sprint("pgx", i)), `SELECT pg_sleep(0.05)`)(ctx, local), pool.Ping(ctx))
				}, assent.Exclusive(tx.ID()))
			})
		}()
	}
	for range cap(ended) {
		if err := <-ended; err != nil {
			t.Error(err)
		}
	}
}

func TestGuideShowsThisCode(t *testing.T) {
	guide, err := os.ReadFile("../../../../docs/guides/own-branches.md")
	testkit.NoError(t, err)
	source, err := os.ReadFile("guide_test.go")
	testkit.NoError(t, err)
	gorm, err := os.ReadFile("../../../../examples/gorm/shop.go")
	testkit.NoError(t, err)
	overGRPC, err := os.ReadFile("join_grpc_test.go")
	testkit.NoError(t, err)
	blocks := strings.Split(string(guide), "```go\n")[1:]
	if len(blocks) != 8 {
		t.Fatalf("the guide has %d blocks of Go, want 8", len(blocks))
	}
	for _, block := range blocks {
		if code, _, _ := strings.Cut(block, "```"); !strings.Contains(string(source)+string(gorm)+string(overGRPC), code) {
			t.Errorf("not in a tested file:\n%s", code)
		}
	}
}
