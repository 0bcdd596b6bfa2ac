//go:build integration

package own

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"strings"
	"sync"
	"testing"

	"github.com/assent-tx/assent"
	"github.com/assent-tx/assent/internal/test/support/testkit"
)

// stepIn is part of a branch's function.
type stepIn = func(context.Context, *assent.Tx, *sql.Tx) error

// rolledBack runs a step between a savepoint and the rollback to it.
func rolledBack(step stepIn) stepIn {
	return func(ctx context.Context, tx *assent.Tx, local *sql.Tx) error {
		return errors.Join(statements(`SAVEPOINT s`)(ctx, local), step(ctx, tx, local), statements(`ROLLBACK TO SAVEPOINT s`)(ctx, local))
	}
}

func pay(ctx context.Context, tx *assent.Tx, _ *sql.Tx) error { return tx.Defer(ctx, "wallet", 30) }

func lock(ctx context.Context, tx *assent.Tx, _ *sql.Tx) error {
	return tx.Lock(ctx, assent.Exclusive("k").Of("wallet"))
}

func now(locks ...assent.Lock) stepIn {
	return func(ctx context.Context, tx *assent.Tx, _ *sql.Tx) error {
		_, err := tx.Now(ctx, "wallet", 30, locks...)
		return err
	}
}

var read = now(assent.Shared("k"))

const undone, notCounted = "STEP_ROLLED_BACK", "STEP_NOT_COUNTED"

// stepCase is a branch's function, and part of the error of its transaction. Without an error, the transaction must commit.
type stepCase struct {
	name, want string
	step       stepIn
}

// savepoints runs on PostgreSQL and on MySQL. It needs the service "wallet".
func (s *system) savepoints(t *testing.T, shop assent.OwnDatabase) {
	s.callsInSavepoints(t, shop)
	s.wantOutcomes(t, shop, []stepCase{
		{"a deferred operation", undone, rolledBack(pay)},
		{"an immediate write", undone, rolledBack(now(assent.Exclusive("k")))},
		{"an immediate operation without keys", undone, rolledBack(now())},
		{"a read", "", rolledBack(read)},
		{"a lock", "", rolledBack(lock)},
		{"a message", undone, rolledBack(func(ctx context.Context, tx *assent.Tx, _ *sql.Tx) error {
			return tx.AfterCommit(ctx, "wallet", "book", 30)
		})},
		{"a step with another context", undone, rolledBack(func(_ context.Context, tx *assent.Tx, local *sql.Tx) error {
			return pay(t.Context(), tx, local)
		})},
		{"a step of Enlist", undone, rolledBack(func(ctx context.Context, tx *assent.Tx, _ *sql.Tx) error {
			_, err := s.Client.Enlist(ctx, tx.ID(), "pay", assent.StepOperation{Operation: assent.Operation{Service: "wallet", Payload: 30}})
			return err
		})},
		{"a step of another transaction", "", rolledBack(func(ctx context.Context, _ *assent.Tx, local *sql.Tx) error {
			return s.Client.Run(ctx, func(ctx context.Context, other *assent.Tx) error { return pay(ctx, other, local) })
		})},
		{"a rejected step", "", rolledBack(func(ctx context.Context, tx *assent.Tx, _ *sql.Tx) error {
			wantError(t, tx.Defer(ctx, "nobody", 30), assent.ReasonUnknownService)
			return nil
		})},
		{"a step that is repeated after its rollback", undone, func(ctx context.Context, tx *assent.Tx, local *sql.Tx) error {
			return errors.Join(rolledBack(pay)(ctx, tx, local), pay(ctx, tx, local))
		}},
		{"concurrent steps before a savepoint", "", func(ctx context.Context, tx *assent.Tx, local *sql.Tx) error {
			var steps sync.WaitGroup
			errs := make([]error, 12)
			for i := range errs {
				steps.Go(func() { errs[i] = pay(ctx, tx, local) })
			}
			steps.Wait()
			return errors.Join(errors.Join(errs...), statements(`SAVEPOINT s`, `ROLLBACK TO SAVEPOINT s`)(ctx, local))
		}},
	})
}

func (s *system) wantOutcomes(t *testing.T, shop assent.OwnDatabase, cases []stepCase) {
	t.Helper()
	for _, c := range cases {
		var id string
		err := s.Client.Run(t.Context(), func(ctx context.Context, tx *assent.Tx) error {
			id = tx.ID()
			_ = tx.Own(ctx, shop, func(ctx context.Context, local *sql.Tx) error { // Run must report the failure by itself
				return errors.Join(statements(insertOrder(id))(ctx, local), c.step(ctx, tx, local))
			})
			return nil
		}, assent.Completed())
		if (err == nil) != (c.want == "") || !strings.Contains(fmt.Sprint(err), c.want) {
			t.Errorf("%s: got %v, want %q", c.name, err, c.want)
		}
		var stored bool
		testkit.NoError(t, s.shop.DB.QueryRow(`SELECT count(*) > 0 FROM orders WHERE id = '`+id+`'`).Scan(&stored))
		outcome, err := s.Client.Get(t.Context(), id)
		testkit.NoError(t, err)
		if want := c.want == ""; stored != want || outcome.Committed() != want {
			t.Errorf("%s: the order is stored: %t, and the transaction is %s", c.name, stored, outcome.State)
		}
	}
}

func (s *system) stepsOfSeveralBranches(t *testing.T) {
	s.Service("till")
	pay := func(ctx context.Context, tx *assent.Tx, _ *sql.Tx) error { return tx.Defer(ctx, "till", 30) }
	own := func(d assent.OwnDatabase, step stepIn) stepIn {
		return func(ctx context.Context, tx *assent.Tx, _ *sql.Tx) error {
			return tx.Own(ctx, d, func(ctx context.Context, local *sql.Tx) error { return step(ctx, tx, local) })
		}
	}
	run := func(step stepIn) error {
		return s.Client.Run(t.Context(), func(ctx context.Context, tx *assent.Tx) error { return step(ctx, tx, nil) })
	}
	nothing := func(context.Context, *assent.Tx, *sql.Tx) error { return nil }

	// A branch that runs beside another is not affected by that one's savepoint.
	testkit.NoError(t, run(func(outer context.Context, tx *assent.Tx, _ *sql.Tx) error {
		beside := func(_ context.Context, tx *assent.Tx, _ *sql.Tx) error { return own(s.stock, pay)(outer, tx, nil) }
		return own(s.shop, rolledBack(beside))(outer, tx, nil)
	}))
	for name, step := range map[string]stepIn{
		"an inner branch": rolledBack(own(s.stock, nothing)),
		"a step of an inner branch": func(ctx context.Context, tx *assent.Tx, shop *sql.Tx) error {
			return own(s.stock, func(ctx context.Context, tx *assent.Tx, _ *sql.Tx) error {
				return rolledBack(pay)(ctx, tx, shop)
			})(ctx, tx, nil)
		},
	} {
		if err := run(own(s.shop, step)); !errors.Is(err, assent.ErrStepRolledBack) {
			t.Errorf("the outer branch rolls back %s: got %v, want ErrStepRolledBack", name, err)
		}
	}
}
