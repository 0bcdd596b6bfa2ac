package main

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/jackc/pgx/v5"
)

// invariant is two queries that must return the same rows. The first runs in the database of orders.
type invariant struct {
	name, first string
	database    database // of the second query
	second      string
}

var invariants = []invariant{
	{
		"warehouses and districts have received the same", `SELECT id, received FROM warehouse`,
		ordersDB, `SELECT warehouse, sum(received) FROM district GROUP BY 1`,
	},
	{
		"districts have received their payments", `SELECT warehouse, id, received FROM district WHERE received > 0`,
		ordersDB, `SELECT warehouse, district, sum(amount) FROM payment GROUP BY 1, 2`,
	},
	{
		"orders are numbered without gaps", `SELECT warehouse, id, generate_series(1, last_order) FROM district`,
		ordersDB, `SELECT warehouse, district, id FROM orders JOIN undelivered USING (warehouse, district, id)`,
	},
	{
		"orders have all their lines", `SELECT warehouse, district, id, lines FROM orders`,
		ordersDB, `SELECT warehouse, district, order_id, count(*) FROM line GROUP BY 1, 2, 3`,
	},
	{
		"the stock has supplied every line", `SELECT warehouse, item, sum(quantity), sum(amount) FROM line GROUP BY 1, 2`,
		goodsDB, `SELECT warehouse, item, sold, sold * price FROM stock JOIN item ON id = item WHERE sold > 0`,
	},
	{
		"customers have made every payment", `SELECT warehouse, district, customer, count(*), -sum(amount) FROM payment GROUP BY 1, 2, 3`,
		goodsDB, `SELECT warehouse, district, id, payments, balance FROM customer WHERE payments > 0`,
	},
}

// recordedBalances does not hold for one-shot requests, which cannot copy a balance from one database to the other.
var recordedBalances = invariant{
	"payments record the balance", `SELECT warehouse, district, customer, min(balance) FROM payment GROUP BY 1, 2, 3`,
	goodsDB, `SELECT warehouse, district, id, balance FROM customer WHERE payments > 0`,
}

// audit checks the invariants, and that the databases have exactly the transactions that the clients saw commit.
func (s *system) audit(ctx context.Context) error {
	commits := invariant{
		"the databases have what the clients have committed",
		`SELECT (SELECT count(*) FROM orders), (SELECT count(*) FROM payment), (SELECT count(*) FROM pg_prepared_xacts)`,
		ordersDB, fmt.Sprintf(`SELECT %d, %d, 0`, s.committed[newOrder].Load(), s.committed[payment].Load()),
	}
	rules := append(slices.Clip(invariants), commits)
	if !s.oneShot {
		rules = append(rules, recordedBalances)
	}
	var violations []error
	for _, rule := range rules {
		first, firstErr := sortedRows(ctx, s.databases[ordersDB], rule.first)
		second, secondErr := sortedRows(ctx, s.databases[rule.database], rule.second)
		if err := errors.Join(firstErr, secondErr); err != nil {
			return fmt.Errorf("%s: audit: %w", s.name, err)
		}
		if !slices.Equal(first, second) {
			violations = append(violations, fmt.Errorf("%s: it is not true that %s", s.name, rule.name))
		}
	}
	return errors.Join(violations...)
}

// sortedRows returns each row of a query as text.
func sortedRows(ctx context.Context, dsn, query string) ([]string, error) {
	conn, err := pgx.Connect(ctx, dsn)
	if err != nil {
		return nil, err
	}
	defer conn.Close(ctx)
	var texts []string
	err = conn.QueryRow(ctx, `SELECT ARRAY(SELECT result::text FROM (`+query+`) result)`).Scan(&texts)
	slices.Sort(texts)
	return texts, err
}
