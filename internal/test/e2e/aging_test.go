//go:build deep

package e2e

import (
	"context"
	"database/sql"
	"fmt"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/assent-tx/assent"
	"github.com/assent-tx/assent/internal/test/support/kafkatest"
	"github.com/assent-tx/assent/internal/test/support/pgtest"
	"github.com/assent-tx/assent/internal/test/support/porttest"
	"github.com/assent-tx/assent/internal/test/support/testkit"
	"github.com/assent-tx/assent/internal/testbed/serveproc"
	"github.com/assent-tx/assent/participant"
)

const (
	agedRows    = 100_000 // in each table that an old installation has filled
	batchOrders = 300
)

// agedTables are the tables whose reads are counted, as database/table.
var agedTables = []string{
	"shop/assent_local.decision", "shop/assent_watermark", "payments/assent_outcome", "payments/assent_watermark", "stock/assent_outcome",
}

// agingShop is examples/shop with its agents inside the node, and an event in Kafka for each order.
type agingShop struct {
	t      *testing.T
	pg     *pgtest.Cluster
	node   *serveproc.Process
	client *assent.Client
	orders int
}

// TestShopCostsTheSameWhenOld imitates age with the shortest retention and prefilled tables.
func TestShopCostsTheSameWhenOld(t *testing.T) {
	ctx, cancel := context.WithTimeout(t.Context(), 10*time.Minute)
	defer cancel()
	s := startAgingShop(ctx, t)
	young := s.measure(ctx, func() { s.placeBatch(ctx) })

	s.prefill(ctx)
	var stuck string
	s.measure(ctx, func() { // the agents read the old rows once
		stuck = s.leaveWorkUnfinished(ctx)
		s.placeBatch(ctx)
		for _, database := range []string{"payments", "stock"} {
			s.awaitValue(ctx, database, `SELECT indisvalid FROM pg_index WHERE indexrelid = to_regclass('assent_outcome_prepared')`, "t")
		}
	})

	var last string
	old := s.measure(ctx, func() {
		s.holdSnapshots(ctx)
		last = s.placeBatch(ctx)
		for service, want := range map[string]bool{"payments": true, "shop": false, "stock": false, "events": false} {
			if behind := s.gauge(ctx, "assent_service_cleanup_held_seconds", service); behind > 0 != want {
				t.Errorf("the clean-up of %s is held for %v s; want held = %t", service, behind, want)
			}
		}
	})

	for _, table := range agedTables {
		then, now := young.reads[table].Pages/young.orders, old.reads[table].Pages/old.orders
		t.Logf("%s: %d pages for each order when young, and %d when old", table, then, now)
		// A larger index is deeper, and the old snapshot keeps the versions of each row.
		if now > 3*then+20 || old.reads[table].Rows >= agedRows {
			t.Errorf("%s: %d pages for each order, after %d when young; %d rows in all", table, now, then, old.reads[table].Rows)
		}
	}
	if lines := strings.Count(old.log, "\n"); lines > old.orders/4 {
		t.Errorf("%d log lines for %d orders:\n%s", lines, old.orders, old.log)
	}
	upToLast := fmt.Sprintf(`txn <= '%s'`, last)
	expectRows(ctx, t, s.pg, "shop", `SELECT count(*) FROM assent_local.decision WHERE committed AND `+upToLast, "0")
	expectRows(ctx, t, s.pg, "shop", `SELECT count(*) FROM assent_local.decision WHERE NOT committed`, fmt.Sprint(agedRows))
	expectRows(ctx, t, s.pg, "stock", `SELECT count(*) FROM assent_outcome WHERE `+upToLast, fmt.Sprint(agedRows))
	expectRows(ctx, t, s.pg, "payments", `SELECT txn FROM assent_outcome WHERE state = 'prepared' AND `+upToLast, stuck)
	expectRows(ctx, t, s.pg, "shop", `SELECT count(*) FROM orders`, fmt.Sprint(s.orders))
}

func startAgingShop(ctx context.Context, t *testing.T) *agingShop {
	s := &agingShop{t: t, pg: pgtest.Start(t, "autovacuum = off")} // so the statistics stay those of empty tables
	example, err := filepath.Abs("../../../examples/shop")
	testkit.NoError(t, err)
	broker := kafkatest.Start(t)
	testkit.NoError(t, broker.CreateTopic(ctx, "orders", 1, nil))
	config := fmt.Sprintf("agents:\n  - kafka: {service: events, dsn: %q}\n", broker.DSN())
	for _, part := range strings.Split(contentOf(t, filepath.Join(example, "schema.sql")), "CREATE DATABASE ")[1:] {
		name, _, _ := strings.Cut(part, ";")
		_, tables, _ := strings.Cut(part, `\connect `+name)
		testkit.NoError(t, s.pg.SQL(ctx, "postgres", "CREATE DATABASE "+name))
		testkit.NoError(t, s.pg.SQL(ctx, name, tables))
		config += fmt.Sprintf("  - postgres: {service: %s, dsn: %q, operations: %q, max-connections: 16, sweep-interval: 5s}\n",
			name, s.pg.DSN(name), filepath.Join(example, name+".yaml"))
	}
	testkit.NoError(t, s.pg.SQL(ctx, "payments", `UPDATE account SET balance = 1000000`))
	testkit.NoError(t, s.pg.SQL(ctx, "stock", `UPDATE stock SET available = 1000000`))

	dir := t.TempDir()
	replaceFile(t, filepath.Join(dir, "assent.yaml"), config)
	s.node = serve(ctx, t, build(t), filepath.Join(dir, "data"), "--config", filepath.Join(dir, "assent.yaml"), "--retention", "10s", "--shards", "1")
	registered(ctx, t, s.node, []string{"shop", "payments", "stock", "events"})
	mail := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {}))
	t.Cleanup(mail.Close)
	for service, url := range map[string]string{"mail": mail.URL, "dead": "http://" + porttest.Address(t)} {
		registration := participant.Registration{Actions: map[string]participant.ActionEndpoints{"receipt": {Do: url}}}
		testkit.NoError(t, participant.Register(ctx, nil, s.node.URL, service, registration))
	}
	s.client, err = assent.New(assent.Config{Endpoints: []string{s.node.URL}})
	testkit.NoError(t, err)
	t.Cleanup(s.client.Close)
	s.node.Terminate()
	for _, database := range []string{"shop", "payments", "stock"} {
		testkit.NoError(t, s.pg.SQL(ctx, database, `VACUUM ANALYZE`))
	}
	return s
}

// agingCost is what one run of the node has cost.
type agingCost struct {
	orders int
	reads  map[string]pgtest.Reads
	log    string
}

// measure starts the node, calls work, and stops the node and all sessions.
func (s *agingShop) measure(ctx context.Context, work func()) agingCost {
	total := func() agingCost {
		c := agingCost{orders: s.orders, reads: map[string]pgtest.Reads{}, log: s.node.LogText()}
		for _, name := range agedTables {
			database, table, _ := strings.Cut(name, "/")
			c.reads[name] = s.pg.Reads(s.t, database, table)
		}
		return c
	}
	before := total()
	testkit.NoError(s.t, s.node.Start(ctx))
	work()
	s.node.Terminate()
	c := total()
	c.orders, c.log = c.orders-before.orders, c.log[len(before.log):]
	for name, r := range c.reads {
		c.reads[name] = pgtest.Reads{Rows: r.Rows - before.reads[name].Rows, Pages: r.Pages - before.reads[name].Pages}
	}
	return c
}

// prefill adds rows that must stay: those that say no, and another service's outcomes. The clean-up has yet to pass them.
func (s *agingShop) prefill(ctx context.Context) {
	recent := func(statement string) string {
		return strings.Replace(statement, "01000000-0000", assent.NewID()[:13], 1)
	}
	refusals := `INSERT INTO assent_local.decision (txn, committed) SELECT %s, FALSE FROM generate_series(1, %d) n`
	testkit.NoError(s.t, s.pg.SQL(ctx, "shop", recent(fmt.Sprintf(refusals, pgtest.OldID, agedRows))))
	for _, database := range []string{"payments", "stock"} {
		testkit.NoError(s.t, s.pg.SQL(ctx, database, recent(pgtest.OldOutcomes(agedRows))))
	}
}

func orderOperations(order int) []assent.Operation {
	return []assent.Operation{
		{Service: "payments", Payload: map[string]any{"op": "debit", "customer": "alice", "amount": 5}},
		{Service: "stock", Payload: map[string]any{"op": "take", "item": "pen", "quantity": 1}},
		{Service: "mail", Action: "receipt", Payload: order},
		{Service: "events", Action: "publish", Payload: map[string]any{"messages": []any{map[string]any{"topic": "orders", "value": order}}}},
	}
}

// leaveWorkUnfinished submits a delayed message, one for a dead service, and a debit whose confirm fails. It returns the last.
func (s *agingShop) leaveWorkUnfinished(ctx context.Context) (stuck string) {
	stuck = assent.NewID()
	testkit.NoError(s.t, s.pg.SQL(ctx, "payments", `CREATE FUNCTION fail() RETURNS trigger LANGUAGE plpgsql AS $$BEGIN RAISE 'stuck'; END$$`,
		`CREATE TRIGGER stuck BEFORE UPDATE ON assent_outcome FOR EACH ROW
			WHEN (NEW.txn = '`+stuck+`' AND NEW.state = 'committed') EXECUTE FUNCTION fail()`))
	for _, submission := range []assent.Submission{
		{Operations: []assent.Operation{{Service: "mail", Action: "receipt", Payload: "a reminder", Delay: 24 * time.Hour}}},
		{Operations: []assent.Operation{{Service: "dead", Action: "receipt", Payload: "a copy"}}},
		{ID: stuck, Operations: []assent.Operation{
			{Service: "payments", Payload: map[string]any{"op": "debit", "customer": "bob", "amount": 30}},
			{Service: "stock", Payload: map[string]any{"op": "take", "item": "book", "quantity": 1}},
		}},
	} {
		_, err := s.client.Submit(ctx, submission)
		testkit.NoError(s.t, err)
	}
	return stuck
}

func (s *agingShop) open(database string) *sql.DB {
	db, err := sql.Open("pgx", s.pg.DSN(database))
	testkit.NoError(s.t, err)
	s.t.Cleanup(func() { db.Close() })
	return db
}

// holdSnapshots keeps the server from removing old versions of rows, until measure ends the sessions.
func (s *agingShop) holdSnapshots(ctx context.Context) {
	for _, database := range []string{"shop", "payments", "stock"} {
		tx, err := s.open(database).BeginTx(ctx, &sql.TxOptions{Isolation: sql.LevelRepeatableRead})
		testkit.NoError(s.t, err)
		s.t.Cleanup(func() { _ = tx.Rollback() })
		testkit.NoError(s.t, tx.QueryRowContext(ctx, `SELECT 1`).Scan(new(int)))
	}
}

// placeBatch places batchOrders orders, and returns the transaction of the last. Only calls carry watermarks, so it goes
// on slowly until the marks, the stock's rows and the markers of those orders are deleted.
func (s *agingShop) placeBatch(ctx context.Context) (last string) {
	shop, stock := s.open("shop"), s.open("stock")
	for range batchOrders {
		last = s.place(ctx, shop)
	}
	inBatch := s.orders
	pace := time.NewTicker(200 * time.Millisecond)
	defer pace.Stop()
	testkit.EventuallyContext(ctx, s.t, func() error {
		<-pace.C
		s.place(ctx, shop)
		for table, db := range map[string]*sql.DB{"assent_local.decision": shop, "assent_outcome": stock} {
			var kept bool
			testkit.NoError(s.t, db.QueryRowContext(ctx, `SELECT EXISTS (SELECT FROM `+table+` WHERE txn = '`+last+`')`).Scan(&kept))
			if kept {
				return fmt.Errorf("%s still has the row of %s", table, last)
			}
		}
		if markers := s.gauge(ctx, "assent_agent_kafka_markers", "events"); markers == 0 || markers > float64(s.orders-inBatch) {
			return fmt.Errorf("%v markers, after %d later orders", markers, s.orders-inBatch)
		}
		return nil
	})
	return last
}

func (s *agingShop) place(ctx context.Context, shop *sql.DB) (transaction string) {
	s.orders++
	tx, err := shop.BeginTx(ctx, nil)
	testkit.NoError(s.t, err)
	defer func() { _ = tx.Rollback() }()
	_, err = tx.ExecContext(ctx, `INSERT INTO orders VALUES ('alice', $1, 'pen', 1, 5)`, fmt.Sprint(s.orders))
	testkit.NoError(s.t, err)
	placed, err := s.client.Commit(ctx, assent.Local("shop", tx), assent.Submission{Operations: orderOperations(s.orders)})
	testkit.NoError(s.t, err)
	return placed.ID
}

func (s *agingShop) awaitValue(ctx context.Context, database, query, want string) {
	awaitText(ctx, s.t, want, func() string { return strings.Join(queryRows(ctx, s.t, s.pg.Query, database, query), "") })
}

func (s *agingShop) gauge(ctx context.Context, name, service string) float64 {
	metrics, err := s.node.Get(ctx, "/metrics")
	testkit.NoError(s.t, err)
	return testkit.Metric(s.t, string(metrics), name, `service="`+service+`"`)
}
