//go:build integration

package own

import (
	"context"
	"database/sql"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"regexp"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/assent-tx/assent"
	"github.com/assent-tx/assent/assenttest"
	"github.com/assent-tx/assent/internal/test/support/pgtest"
	"github.com/assent-tx/assent/internal/test/support/testkit"
	"github.com/assent-tx/assent/participant"
	sdksql "github.com/assent-tx/assent/sdk/sql"
)

// TestShopStaysConsistentAcrossAgentRestarts runs a shop whose own branches, participant and ordinary queries share one pool and the
// same rows, while its agent restarts. Its role is restricted, and Assent's tables are in a schema of their own.
func TestShopStaysConsistentAcrossAgentRestarts(t *testing.T) {
	const buyers, ordersEach, browsers, rows = 40, 3, 12, 8
	s := &system{Coordinator: assenttest.Start(t), server: pgtest.Start(t, "max_prepared_transactions = 100")}
	dsn := migrateShop(t, s.server, rows)
	db, err := openShop(dsn)
	testkit.NoError(t, err)
	t.Cleanup(func() { db.Close() })
	db.SetMaxOpenConns(10)
	db.SetMaxIdleConns(10)
	shop := assent.OwnDatabase{Service: "shop-db", DB: db}
	stopAgent := s.startAgent(t, shop, dsn)
	s.awaitAgent(t, shop)
	s.startWallets(t, db)

	var (
		running       sync.WaitGroup
		placed, views atomic.Int64
	)
	ctx, cancel := context.WithCancel(t.Context())
	defer running.Wait()
	defer cancel()
	for buyer := range buyers {
		running.Go(func() {
			for n := 0; n < ordersEach; {
				err := buy(ctx, s.Client, shop, buyer*ordersEach+n, buyer%rows, (buyer/rows+n)%rows)
				// A TIMEOUT means a deadlock on the pool, which a retry would hide.
				if aborted, ok := errors.AsType[*assent.AbortedError](err); ok && aborted.Retryable() && aborted.Reason != assent.ReasonTimeout {
					continue
				} else if err != nil {
					t.Error(err)
					return
				}
				n++
				placed.Add(1)
			}
		})
	}
	// The queries are paced by the orders. Each burst can fill the pool while it waits for one prepared row.
	for step := range int64(buyers * ordersEach / 10) {
		poller.Await(t, "more orders are placed", func() bool { return placed.Load() >= 10*step || t.Failed() })
		for range browsers {
			running.Go(func() {
				if _, err := db.ExecContext(ctx, `UPDATE `+[]string{"item", "wallet"}[step%2]+` SET views = views + 1 WHERE id = $1`, step%rows); err != nil {
					t.Error(err)
				}
				views.Add(1)
			})
		}
		if step == 2 {
			stopAgent()
			s.startAgent(t, shop, dsn)
		}
	}
	running.Wait()

	value := func(query string) (text string) {
		testkit.NoError(t, db.QueryRowContext(ctx, query).Scan(&text))
		return text
	}
	poller.Await(t, "nothing is prepared", func() bool { return value(`SELECT count(*) FROM pg_prepared_xacts`) == "0" })
	for query, want := range map[string]int64{
		`SELECT count(*) FROM purchase`: buyers * ordersEach,
		`SELECT count(*) FROM item i WHERE sold <> (SELECT count(*) FROM purchase WHERE item = i.id)`:      0,
		`SELECT count(*) FROM wallet w WHERE spent <> (SELECT count(*) FROM purchase WHERE wallet = w.id)`: 0,
		`SELECT (SELECT sum(views) FROM item) + (SELECT sum(views) FROM wallet)`:                           views.Load(),
		`SELECT count(*) FROM pg_tables WHERE tablename LIKE 'assent%' AND schemaname <> 'assent'`:         0,
	} {
		if got := value(query); got != fmt.Sprint(want) {
			t.Errorf("%s = %s, want %d", query, got, want)
		}
	}
}

// migrateShop follows the migration guide, and returns the application's DSN.
func migrateShop(t *testing.T, server *pgtest.Cluster, rows int) string {
	guide, err := os.ReadFile("../../../../docs/guides/migrations.md")
	testkit.NoError(t, err)
	separateSchema := regexp.MustCompile("CREATE SCHEMA assent\\b[^`]*").FindString(string(guide))
	if separateSchema == "" {
		t.Fatal("the guide creates no schema")
	}
	testkit.NoError(t, server.SQL(t.Context(), "postgres", "CREATE DATABASE shop", "CREATE ROLE app LOGIN"))
	testkit.NoError(t, server.SQL(t.Context(), "shop", fmt.Sprintf(`
		REVOKE CREATE ON SCHEMA public FROM PUBLIC;
		CREATE TABLE item AS SELECT generate_series(0, %[1]d) AS id, 0 AS sold, 0 AS views;
		CREATE TABLE wallet AS SELECT generate_series(0, %[1]d) AS id, 0 AS spent, 0 AS views;
		CREATE TABLE purchase (id int PRIMARY KEY, item int, wallet int)`, rows-1),
		sdksql.PostgreSQL, `SELECT assent_v1.create_tables()`, `GRANT SELECT, INSERT, UPDATE, DELETE ON ALL TABLES IN SCHEMA public TO app`, separateSchema))
	return server.DSN("shop") + "&user=app"
}

func (s *system) startWallets(t *testing.T, db *sql.DB) {
	p, err := participant.New(t.Context(), participant.Config{
		Service: "wallets", DB: db, Dialect: participant.PostgreSQLPrepared(), Isolation: sql.LevelReadCommitted,
		Operations: map[string]participant.Operation{"pay": {
			Params: map[string]string{"wallet": "integer"}, Locks: []participant.LockTemplate{{Key: "wallets/{wallet}"}},
			Prepare: func(ctx context.Context, tx *sql.Tx, r participant.Request) (json.RawMessage, error) {
				_, err := tx.ExecContext(ctx, `UPDATE wallet SET spent = spent + 1 WHERE id = ($1::json ->> 'wallet')::int`, string(r.Payload))
				return nil, err
			},
		}},
	})
	testkit.NoError(t, err)
	t.Cleanup(p.Close)
	s.Register("wallets", p.Handler(), p.Registration)
}

func buy(ctx context.Context, client *assent.Client, shop assent.OwnDatabase, id, item, wallet int) error {
	return client.Run(ctx, func(ctx context.Context, tx *assent.Tx) error {
		return tx.Own(ctx, shop, func(ctx context.Context, local *sql.Tx) error {
			if err := tx.Defer(ctx, "wallets", map[string]any{"op": "pay", "wallet": wallet}); err != nil {
				return err
			}
			return statements(fmt.Sprintf(`UPDATE item SET sold = sold + 1 WHERE id = %d`, item),
				fmt.Sprintf(`INSERT INTO purchase VALUES (%d, %d, %d)`, id, item, wallet))(ctx, local)
		}, assent.Exclusive(fmt.Sprint("items/", item)))
	}, assent.WithTimeout(2*time.Minute))
}
