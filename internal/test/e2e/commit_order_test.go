//go:build integration

package e2e

import (
	"bytes"
	"cmp"
	"context"
	"database/sql"
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/stdlib"

	"github.com/assent-tx/assent"
	"github.com/assent-tx/assent/internal/demo/shop"
	"github.com/assent-tx/assent/internal/test/support/testkit"
	"github.com/assent-tx/assent/internal/testbed/localserver"
)

// changedRows is an application that changes the shop's accounts, and publishes an event for each change. The database
// numbers the changes of each account, so it knows their commit order.
type changedRows struct {
	*shop.Shop
	t         *testing.T
	db        *sql.DB
	client    *assent.Client
	locksKeys bool // reserving first locks the account's key
	committed atomic.Int64
}

// rowChange is one way to commit a change of a customer's account together with its event.
type rowChange func(c *changedRows, ctx context.Context, id string, customer int) error

func openChangedRows(t *testing.T, cfg shop.Config, broker *shop.Kind) *changedRows {
	c := &changedRows{t: t}
	cfg.Dir, cfg.Shards = t.TempDir(), cmp.Or(cfg.Shards, 3)
	for _, kind := range []*shop.Kind{shop.PostgreSQL, broker} {
		part, err := kind.New(t.Context(), localserver.Options{Location: serverLocation(t, kind)})
		testkit.NoError(c.t, err)
		t.Cleanup(part.Close)
		cfg.Parts = append(cfg.Parts, part)
	}
	var err error
	c.Shop, err = shop.Open(t.Context(), cfg)
	testkit.NoError(c.t, err)
	t.Cleanup(c.Close)
	c.db = sql.OpenDB(assent.Connector(stdlib.GetConnector(*testkit.Must(pgx.ParseConfig(cfg.Parts[0].DSN())))))
	c.db.SetMaxIdleConns(32)
	t.Cleanup(func() { c.db.Close() })
	c.client, err = assent.New(assent.Config{Endpoints: c.Cluster.URLs()})
	testkit.NoError(c.t, err)
	t.Cleanup(func() { c.client.Close() })
	testkit.Poller{Timeout: stepTimeout}.Await(c.t, "an agent that checks local commits", func() bool {
		registration, err := c.Cluster.Nodes[0].Get(t.Context(), "/v1/services/"+shop.PostgreSQL.Service)
		return err == nil && bytes.Contains(registration, []byte("assent.check"))
	})
	return c
}

func accountKey(customer int) string { return fmt.Sprint("customer/", customer) }

func (c *changedRows) event(id string, customer int) assent.Operation {
	op := c.Parts[1].Publish(shop.Destination, shop.Event{Order: id, Customer: customer})
	return assent.Operation{Service: c.Parts[1].Service, Action: "publish", Order: accountKey(customer), Payload: op["payload"]}
}

func changeAccount(ctx context.Context, tx *sql.Tx, id string, customer int) error {
	_, err := tx.ExecContext(ctx, `WITH changed AS (UPDATE shop.account SET orders = orders + 1 WHERE customer = $2 RETURNING *)
		INSERT INTO shop.entry SELECT customer, orders, $1 FROM changed`, id, customer)
	return err
}

func (c *changedRows) reserveFirst(ctx context.Context, id string, customer int) error {
	work := assent.Work(shop.PostgreSQL.Service, c.db, func(ctx context.Context, tx *sql.Tx, _ *assent.Transaction) error {
		return changeAccount(ctx, tx, id, customer)
	})
	if c.locksKeys {
		work.Locks = []assent.Lock{assent.Exclusive(accountKey(customer))}
	}
	_, err := c.client.ReserveFirst(ctx, assent.Submission{Operations: []assent.Operation{c.event(id, customer)}}, work)
	return err
}

func (c *changedRows) commit(ctx context.Context, id string, customer int) error {
	tx, err := c.db.BeginTx(ctx, nil)
	if err != nil {
		return err
	}
	defer func() { _ = tx.Rollback() }() // fails after a commit
	if err := changeAccount(ctx, tx, id, customer); err != nil {
		return err
	}
	submission := assent.Submission{Operations: []assent.Operation{c.event(id, customer)}}
	_, err = c.client.Commit(ctx, assent.Local(shop.PostgreSQL.Service, tx), submission)
	return err
}

func (c *changedRows) ownBranch(ctx context.Context, id string, customer int) error {
	return c.client.Run(ctx, func(ctx context.Context, tx *assent.Tx) error {
		return tx.Own(ctx, assent.OwnDatabase{Service: shop.PostgreSQL.Service, DB: c.db}, func(ctx context.Context, local *sql.Tx) error {
			if err := changeAccount(ctx, local, id, customer); err != nil {
				return err
			}
			event := c.event(id, customer)
			return tx.AfterCommitInOrder(ctx, event.Service, event.Action, event.Order, event.Payload)
		}, assent.Exclusive(accountKey(customer)))
	})
}

// start commits n changes to random rows, in each of the ways in turn. A change that fails is replaced by a new one. The
// result waits for the last change.
func (c *changedRows) start(n, clients int, ways ...rowChange) (wait func()) {
	ctx, cancel := context.WithTimeout(c.t.Context(), 5*stepTimeout)
	var all sync.WaitGroup
	var next, failures atomic.Int64
	for range clients {
		all.Go(func() {
			for i := int(next.Add(1)); i <= n && ctx.Err() == nil; {
				if err := ways[i%len(ways)](c, ctx, assent.NewID(), rand.IntN(c.Customers)); err != nil {
					c.t.Logf("change %d: %v", i, err)
					if failures.Add(1) > int64(n/4) {
						cancel()
					}
					continue
				}
				c.committed.Add(1)
				i = int(next.Add(1))
			}
		})
	}
	c.t.Cleanup(func() {
		cancel()
		all.Wait()
	})
	return func() {
		c.t.Helper()
		all.Wait()
		testkit.NoError(c.t, ctx.Err())
	}
}

// delivered returns, for each customer, the changes in the order of their commits and in the order of their events.
func (c *changedRows) delivered() (commits, events [][]string) {
	c.t.Helper()
	testkit.NoError(c.t, c.Settle(c.t.Context(), stepTimeout))
	snapshot, err := c.Snapshot(c.t.Context())
	testkit.NoError(c.t, err)
	events = make([][]string, c.Customers)
	seen := map[string]bool{}
	for _, m := range snapshot.Stream.Messages {
		var e shop.Event
		testkit.NoError(c.t, json.Unmarshal([]byte(m.Body), &e))
		if !seen[m.ID] {
			events[e.Customer] = append(events[e.Customer], e.Order)
		}
		seen[m.ID] = true
	}
	if len(seen) < int(c.committed.Load()) {
		c.t.Fatalf("%d events for %d changes", len(seen), c.committed.Load())
	}
	for _, account := range snapshot.Books[0].Accounts {
		commits = append(commits, account.Orders)
	}
	return commits, events
}

func (c *changedRows) wantCommitOrder() {
	c.t.Helper()
	commits, events := c.delivered()
	for customer := range commits {
		if !slices.Equal(commits[customer], events[customer]) {
			c.t.Errorf("customer %d has the commits\n%s\nbut the events\n%s", customer, commits[customer], events[customer])
		}
	}
}

// mixedChanges take the row at different times, relative to their submission.
var mixedChanges = []rowChange{(*changedRows).reserveFirst, (*changedRows).commit, (*changedRows).ownBranch}

func TestEventsFollowTheCommitOrder(t *testing.T) {
	t.Parallel()
	c := openChangedRows(t, shop.Config{Binary: build(t), Nodes: 1, Customers: 2}, shop.NATS)
	c.start(120, 6, mixedChanges...)()
	c.wantCommitOrder()
}

// A one-phase commit takes its ticket before its rows, so only Assent's locks can order it against other writers.
func TestOnePhaseEventsFollowWritersThatLockTheSameKey(t *testing.T) {
	t.Parallel()
	c := openChangedRows(t, shop.Config{Binary: build(t), Nodes: 1, Customers: 2, Declared: true}, shop.NATS)
	c.locksKeys = true
	var inOnePhase atomic.Int64
	declared := func(c *changedRows, ctx context.Context, id string, customer int) error {
		got, err := c.client.Submit(ctx, assent.Submission{Operations: []assent.Operation{
			{Service: shop.PostgreSQL.Service, Payload: map[string]any{"op": "order", "id": id, "customer": customer, "change": 0}},
			c.event(id, customer),
		}})
		if err != nil {
			return err
		}
		record, err := c.Cluster.Nodes[0].Get(ctx, "/v1/transactions/"+got.ID)
		if bytes.Contains(record, []byte(`"one_phase":true`)) {
			inOnePhase.Add(1)
		}
		return err
	}
	testkit.Poller{Timeout: stepTimeout}.Await(c.t, "a commit in one phase", func() bool { // the declarations take a moment to apply
		return declared(c, t.Context(), assent.NewID(), 0) == nil && inOnePhase.Load() > 0
	})
	c.start(120, 6, declared, (*changedRows).reserveFirst, (*changedRows).ownBranch)()
	c.wantCommitOrder()
	if n := inOnePhase.Load(); n <= 40 {
		t.Errorf("%d of 41 declared operations committed in one phase", n)
	}
}
