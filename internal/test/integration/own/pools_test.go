//go:build integration

package own

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"errors"
	"fmt"
	"net/http/httptrace"
	"strings"
	"sync"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/stdlib"
	"github.com/lib/pq"

	"github.com/assent-tx/assent"
	"github.com/assent-tx/assent/internal/test/support/testkit"
)

// traced stands for a tracing wrapper. It hides the driver's types, and gives every statement the methods with a context.
type traced struct{ driver.Connector }

type fullConn interface {
	driver.Conn
	driver.ConnBeginTx
	driver.ConnPrepareContext
	driver.ExecerContext
	driver.QueryerContext
	driver.NamedValueChecker
}

type tracedConn struct{ fullConn }

type tracedStmt struct{ driver.Stmt }

func (c traced) Connect(ctx context.Context) (driver.Conn, error) {
	conn, err := c.Connector.Connect(ctx)
	if err != nil {
		return nil, err
	}
	return tracedConn{conn.(fullConn)}, nil
}

func (c tracedConn) PrepareContext(ctx context.Context, query string) (driver.Stmt, error) {
	stmt, err := c.fullConn.PrepareContext(ctx, query)
	return tracedStmt{stmt}, err
}

func (s tracedStmt) ExecContext(ctx context.Context, args []driver.NamedValue) (driver.Result, error) {
	if stmt, ok := s.Stmt.(driver.StmtExecContext); ok {
		return stmt.ExecContext(ctx, args)
	}
	var values []driver.Value
	for _, arg := range args {
		values = append(values, arg.Value)
	}
	return s.Exec(values) // lib/pq's COPY has no other method
}

func (s tracedStmt) QueryContext(ctx context.Context, args []driver.NamedValue) (driver.Rows, error) {
	return s.Stmt.(driver.StmtQueryContext).QueryContext(ctx, args)
}

// shopThrough returns the shop's database with another pool.
func (s *system) shopThrough(t *testing.T, c driver.Connector) assent.OwnDatabase {
	shop := s.shop
	shop.DB = sql.OpenDB(c)
	t.Cleanup(func() { testkit.NoError(t, shop.DB.Close()) })
	return shop
}

func (s *system) postgresPools(t *testing.T) {
	viaPgx := stdlib.GetConnector(*testkit.Must(pgx.ParseConfig(s.server.DSN("shop"))))
	viaPq := testkit.Must(pq.NewConnector(s.server.DSN("shop")))
	s.Service("wallet").Action("book")
	t.Run("pgx", func(t *testing.T) { s.wrappedPools(t, viaPgx) })
	t.Run("pq", func(t *testing.T) { s.wrappedPools(t, viaPq) })
	t.Run("plain pq", func(t *testing.T) { s.refusesSteps(t, s.shopThrough(t, viaPq)) })
	t.Run("plain pgx", func(t *testing.T) { s.refusesSteps(t, s.shopThrough(t, viaPgx)) })
	t.Run("a join on a plain pool", func(t *testing.T) { s.refusesStepsOfJoin(t, s.shopThrough(t, viaPgx)) })
	t.Run("broken connections", func(t *testing.T) { s.brokenConnections(t, viaPq) })
	t.Run("a step beside a slow statement", func(t *testing.T) {
		s.wantOutcomes(t, s.shopThrough(t, viaPgx), []stepCase{{"a read on a plain pool", "", s.besideSlowStatement(t, read)}})
		s.wantOutcomes(t, s.shop, []stepCase{{"a write", "", s.besideSlowStatement(t, pay)}})
	})
	t.Run("a step inside COPY", func(t *testing.T) {
		s.stepInsideCopy(t, s.shopThrough(t, assent.Connector(viaPq)))
		s.stepInsideCopy(t, s.shopThrough(t, assent.Connector(traced{viaPq})))
	})
	t.Run("a step after a failed statement", func(t *testing.T) {
		for _, c := range []driver.Connector{assent.Connector(viaPgx), assent.Connector(viaPq)} {
			afterFailure := func(step stepIn) stepIn {
				return rolledBack(func(ctx context.Context, tx *assent.Tx, local *sql.Tx) error {
					wantError(t, statements(`SELECT 1/0`)(ctx, local), "division by zero")
					_ = step(ctx, tx, local) // Run must report the failure by itself
					return nil
				})
			}
			s.wantOutcomes(t, s.shopThrough(t, c), []stepCase{{"a write", notCounted, afterFailure(pay)}, {"a read", "", afterFailure(read)}})
		}
	})
	t.Run("arguments that only pgx accepts", func(t *testing.T) {
		db := s.shopThrough(t, assent.Connector(viaPgx)).DB
		const query = `SELECT cardinality($1::int[])`
		stmt := testkit.Must(db.PrepareContext(t.Context(), query))
		defer stmt.Close()
		var direct, prepared int
		testkit.NoError(t, errors.Join(db.QueryRow(query, []int32{7, 8}).Scan(&direct), stmt.QueryRow([]int32{7, 8}).Scan(&prepared)))
		if direct != 2 || prepared != 2 {
			t.Errorf("got %d and %d elements, want 2", direct, prepared)
		}
	})
}

// wrappedPools runs on every driver.
func (s *system) wrappedPools(t *testing.T, c driver.Connector) {
	sameInterfaces(t, c)
	s.savepoints(t, s.shopThrough(t, assent.Connector(c)))
	for name, wrapped := range map[string]driver.Connector{
		"alone": assent.Connector(c), "above a wrapper": assent.Connector(traced{c}), "beneath a wrapper": traced{assent.Connector(c)},
		"twice": assent.Connector(traced{assent.Connector(c)}),
	} {
		t.Run(name, func(t *testing.T) {
			shop := s.shopThrough(t, wrapped)
			s.overlaps(t, shop)
			s.wantOutcomes(t, shop, []stepCase{
				{"a step for each row", "", forEachRow(pay)},
				{"a step for each row, rolled back", undone, rolledBack(forEachRow(pay))},
			})
		})
	}
}

func is[T any](value any) bool {
	_, ok := value.(T)
	return ok
}

// sameInterfaces checks the optional interfaces whose mere presence changes what database/sql does.
func sameInterfaces(t *testing.T, c driver.Connector) {
	describe := func(c driver.Connector) string {
		conn := testkit.Must(c.Connect(t.Context()))
		defer conn.Close()
		stmt := testkit.Must(conn.(driver.ConnPrepareContext).PrepareContext(t.Context(), `SELECT 1`))
		defer stmt.Close()
		rows := testkit.Must(stmt.(driver.StmtQueryContext).QueryContext(t.Context(), nil))
		defer rows.Close()
		if wrapper, ok := conn.(interface{ Unwrap() driver.Conn }); ok && is[interface{ Unwrap() driver.Conn }](wrapper.Unwrap()) {
			t.Error("Unwrap does not return the driver's connection")
		}
		return fmt.Sprintf("%T %T resetter=%t validator=%t pinger=%t checker=%t converter=%t", c.Driver(), rows,
			is[driver.SessionResetter](conn), is[driver.Validator](conn), is[driver.Pinger](conn), is[driver.NamedValueChecker](conn),
			is[driver.ColumnConverter](stmt)) //nolint:staticcheck // the MySQL driver still has it
	}
	if got, want := describe(assent.Connector(c)), describe(c); got != want {
		t.Errorf("the wrapper has\n%s\nbut the driver has\n%s", got, want)
	}
}

func forEachRow(step stepIn) stepIn {
	return func(ctx context.Context, tx *assent.Tx, local *sql.Tx) error {
		rows, err := local.QueryContext(ctx, `SELECT 1 AS n UNION SELECT 2 ORDER BY n`)
		if err != nil {
			return err
		}
		defer rows.Close()
		sum := 0
		for rows.Next() {
			var n int
			if err := errors.Join(step(ctx, tx, local), rows.Scan(&n)); err != nil {
				return err
			}
			sum += n
		}
		if sum != 1+2 {
			return errors.Join(fmt.Errorf("the rows add up to %d", sum), rows.Err())
		}
		return rows.Err()
	}
}

// during runs statements after the step has begun, and before its request is sent.
func during(step stepIn, list ...string) stepIn {
	return func(ctx context.Context, tx *assent.Tx, local *sql.Tx) error {
		ran := errors.New("the step sent no request")
		run := sync.OnceFunc(func() { ran = statements(list...)(ctx, local) })
		err := step(httptrace.WithClientTrace(ctx, &httptrace.ClientTrace{GetConn: func(string) { run() }}), tx, local)
		return errors.Join(err, ran)
	}
}

func inOrder(steps ...stepIn) stepIn {
	return func(ctx context.Context, tx *assent.Tx, local *sql.Tx) error {
		for _, step := range steps {
			if err := step(ctx, tx, local); err != nil {
				return err
			}
		}
		return nil
	}
}

func execute(list ...string) stepIn {
	return func(ctx context.Context, _ *assent.Tx, local *sql.Tx) error { return statements(list...)(ctx, local) }
}

// besideQueries takes steps while another goroutine queries without a pause.
func besideQueries(ctx context.Context, tx *assent.Tx, local *sql.Tx) error {
	stepped := make(chan error, 1)
	go func() { stepped <- inOrder(pay, read, now(), pay, pay)(ctx, tx, local) }()
	for n := 0; ; n++ {
		var got int
		if err := local.QueryRowContext(ctx, fmt.Sprint(`SELECT `, n%8)).Scan(&got); err != nil || got != n%8 {
			return errors.Join(fmt.Errorf("query %d returned %d", n, got), err, <-stepped)
		}
		select {
		case err := <-stepped:
			return err
		default:
		}
	}
}

// besideSlowStatement takes a step while another goroutine runs a statement that ends only after that step.
func (s *system) besideSlowStatement(t *testing.T, step stepIn) stepIn {
	return func(ctx context.Context, tx *assent.Tx, local *sql.Tx) error {
		const takeLock = `SELECT pg_advisory_xact_lock(1)`
		blocker := testkit.Must(s.shop.DB.BeginTx(t.Context(), nil))
		testkit.NoError(t, statements(takeLock)(t.Context(), blocker))
		ran := make(chan error, 1)
		go func() { ran <- statements(takeLock)(ctx, local) }()
		testkit.Eventually(t, func() error {
			return blocker.QueryRow(`SELECT 1 FROM pg_locks WHERE locktype = 'advisory' AND NOT granted`).Scan(new(int))
		})
		return errors.Join(step(ctx, tx, local), blocker.Rollback(), <-ran)
	}
}

// overlaps has the programs whose steps overlap the branch's statements.
func (s *system) overlaps(t *testing.T, shop assent.OwnDatabase) {
	const savepoint, rollback = `SAVEPOINT s`, `ROLLBACK TO SAVEPOINT s`
	rejected := func(ctx context.Context, tx *assent.Tx, _ *sql.Tx) error {
		wantError(t, tx.Defer(ctx, "nobody", 30), assent.ReasonUnknownService)
		return nil
	}
	stmt := testkit.Must(shop.DB.PrepareContext(t.Context(), `SELECT 1`))
	defer stmt.Close()
	s.wantOutcomes(t, shop, []stepCase{
		{"steps beside queries", "", besideQueries},
		{"steps beside queries, rolled back", undone, rolledBack(besideQueries)},
		{"a rollback during a write", undone, inOrder(execute(savepoint), during(pay, rollback))},
		{"a rollback during an immediate write", undone, inOrder(execute(savepoint), during(now(), rollback))},
		{"a rollback during a read", "", inOrder(pay, execute(savepoint), during(read, rollback), pay, execute(`SELECT 1`))},
		{"a rollback during a rejected step", "", inOrder(pay, execute(savepoint), during(rejected, rollback))},
		{"a savepoint that begins during a write", "", inOrder(during(pay, savepoint), execute(rollback))},
		{"a read does not replace a lost write", undone, inOrder(rolledBack(pay), during(read, `SELECT 1`))},
		{"a read for each row", "", forEachRow(read)},
		{"a statement of the pool", "", inOrder(pay, func(ctx context.Context, _ *assent.Tx, local *sql.Tx) error {
			inBranch := local.StmtContext(ctx, stmt)
			defer inBranch.Close()
			return inBranch.QueryRowContext(ctx).Scan(new(int))
		})},
		{"a rollback that was prepared before the step", undone, func(ctx context.Context, tx *assent.Tx, local *sql.Tx) error {
			if shop.MySQL { // it cannot prepare that statement
				return rolledBack(pay)(ctx, tx, local)
			}
			prepared := testkit.Must(local.PrepareContext(ctx, rollback))
			defer prepared.Close()
			err := inOrder(execute(savepoint), pay)(ctx, tx, local)
			_, undoErr := prepared.ExecContext(ctx)
			return errors.Join(err, undoErr, execute(`SELECT 1`)(ctx, tx, local))
		}},
		{"a step beside an empty result", "", func(ctx context.Context, tx *assent.Tx, local *sql.Tx) error {
			rows := testkit.Must(local.QueryContext(ctx, `SELECT id FROM orders WHERE 1 = 0`))
			defer rows.Close()
			err := pay(ctx, tx, local)
			if columns := testkit.Must(rows.Columns()); strings.Join(columns, ",") != "id" {
				t.Errorf("the open result now has the columns %q", columns)
			}
			return errors.Join(err, rows.Err())
		}},
	})
}

const remedy = "sql.OpenDB(assent.Connector(c))"

// book is an action whose request must not be sent.
func book(t *testing.T) stepIn {
	return func(ctx context.Context, tx *assent.Tx, _ *sql.Tx) error {
		trace := &httptrace.ClientTrace{GetConn: func(string) { t.Error("the step was sent") }}
		_, err := tx.Act(httptrace.WithClientTrace(ctx, trace), "wallet", "book", 30)
		wantError(t, err, notCounted)
		return nil // Run must report the failure by itself
	}
}

// refusesSteps checks a pool without Connector, whose branches may only lock and read at other services.
func (s *system) refusesSteps(t *testing.T, shop assent.OwnDatabase) {
	charge, reads := calling(t, s.charges()), calling(t, s.reads())
	s.wantOutcomes(t, shop, []stepCase{
		{"no step", "", execute(`SAVEPOINT s`, `ROLLBACK TO SAVEPOINT s`)},
		{"a read", "", rolledBack(forEachRow(read))},
		{"a lock", "", lock},
		{"a call that does nothing", "", rolledBack(calling(t, doesNothing))},
		{"a call that reads, for each row", "", forEachRow(reads)},
		{"an action", remedy, book(t)},
		{"a deferred operation", remedy, pay},
		{"an immediate operation that turns out to write", remedy, now()},
		{"a call that writes", remedy, charge},
		{"a call that writes for each row, rolled back", remedy, rolledBack(forEachRow(charge))},
	})
	testkit.NoError(t, s.Client.Run(t.Context(), func(ctx context.Context, tx *assent.Tx) error {
		writes := inOrder(pay, charge) // before and after the branch
		return errors.Join(writes(ctx, tx, nil), tx.Own(ctx, shop, statements(insertOrder(tx.ID()))), writes(ctx, tx, nil))
	}))
}

// A join on a plain pool fails its caller's transaction, even if both services ignore the errors.
func (s *system) refusesStepsOfJoin(t *testing.T, shop assent.OwnDatabase) {
	for name, step := range map[string]stepIn{"a step": pay, "a call": calling(t, s.charges())} {
		t.Run(name, func(t *testing.T) {
			id, err := s.run(t, func(_ context.Context, tx *assent.Tx) error {
				wantError(t, s.Client.Join(t.Context(), tx.Headers(), shop, func(ctx context.Context, local *sql.Tx) error {
					_ = step(ctx, assent.JoinedTx(ctx), local)
					return statements(insertOrder(tx.ID()))(ctx, local)
				}), remedy)
				return nil
			})
			wantError(t, err, "aborted")
			s.wantRows(t, id, id, 0, 0)
		})
	}
}

// The server has closed every idle connection, as at a restart.
func (s *system) brokenConnections(t *testing.T, c driver.Connector) {
	shop := s.shopThrough(t, assent.Connector(c))
	const idle = 4 // more than database/sql tries before it opens a new one
	shop.DB.SetMaxIdleConns(idle)
	var conns []*sql.Conn
	for range idle {
		conns = append(conns, testkit.Must(shop.DB.Conn(t.Context())))
	}
	for _, conn := range conns {
		var pid int
		testkit.NoError(t, errors.Join(conn.QueryRowContext(t.Context(), `SELECT pg_backend_pid()`).Scan(&pid), conn.Close()))
		testkit.Must(s.shop.DB.ExecContext(t.Context(), `SELECT pg_terminate_backend($1, 60000)`, pid))
	}
	s.wantOutcomes(t, shop, []stepCase{{"a step, rolled back", undone, rolledBack(pay)}, {"a step", "", pay}})
}

func (s *system) stepInsideCopy(t *testing.T, shop assent.OwnDatabase) {
	copyRows := func(ctx context.Context, tx *assent.Tx, local *sql.Tx) error {
		stmt := testkit.Must(local.PrepareContext(ctx, `COPY orders (id) FROM STDIN`))
		defer stmt.Close()
		stepErr := pay(ctx, tx, local)
		_, rowErr := stmt.ExecContext(ctx, "copy of "+tx.ID())
		_, endErr := stmt.ExecContext(ctx)
		return errors.Join(stepErr, rowErr, endErr)
	}
	s.wantOutcomes(t, shop, []stepCase{{"kept", "", copyRows}, {"rolled back", undone, rolledBack(copyRows)}})
}
