//go:build integration

package own

import (
	"context"
	"crypto/rand"
	"database/sql"
	"errors"
	"net/http"
	"net/http/httptest"
	"sync"
	"testing"

	"github.com/assent-tx/assent"
	"github.com/assent-tx/assent/internal/test/support/testkit"
	"github.com/assent-tx/assent/participant"
)

// callee is a called service. Its context does not descend from the caller's.
type callee = func(context.Context, http.Header) error

func calling(t *testing.T, service callee) stepIn {
	return func(_ context.Context, tx *assent.Tx, _ *sql.Tx) error { return service(t.Context(), tx.Headers()) }
}

func doesNothing(context.Context, http.Header) error { return nil }

// enlists returns a service that adds one operation without joining.
func (s *system) enlists(op assent.StepOperation) callee {
	return func(ctx context.Context, header http.Header) (err error) {
		r := httptest.NewRequestWithContext(ctx, http.MethodPost, "/", nil)
		r.Header, err = header, errors.New("the request was not served")
		participant.Middleware{}.Handler(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
			id, _ := participant.TransactionFromContext(r.Context())
			_, err = s.Client.Enlist(r.Context(), id, rand.Text(), op)
		})).ServeHTTP(httptest.NewRecorder(), r)
		return err
	}
}

func (s *system) charges() callee {
	return s.enlists(assent.StepOperation{Operation: assent.Operation{Service: "wallet", Payload: 30}})
}

func (s *system) reads() callee {
	return s.enlists(assent.StepOperation{Now: true, Operation: assent.Operation{
		Service: "wallet", Payload: 30, Locks: []assent.Lock{assent.Shared("k")},
	}})
}

// joins returns a service that joins with these keys, and then runs step.
func (s *system) joins(step stepIn, locks ...assent.Lock) callee {
	return func(ctx context.Context, header http.Header) error {
		return s.Client.Join(ctx, header, s.stock, func(ctx context.Context, local *sql.Tx) error {
			return step(ctx, assent.JoinedTx(ctx), local)
		}, locks...)
	}
}

// callsInSavepoints runs on every pool that can write markers. It needs the service "wallet".
func (s *system) callsInSavepoints(t *testing.T, shop assent.OwnDatabase) {
	charge, nothing := calling(t, s.charges()), calling(t, doesNothing)
	s.wantOutcomes(t, shop, []stepCase{
		{"a call that writes", undone, rolledBack(charge)},
		{"a call that writes, before other calls", undone, inOrder(rolledBack(charge), nothing, charge, execute(`SELECT 1`))},
		{"a call that does nothing", "", rolledBack(nothing)},
		{"a call that reads", "", rolledBack(calling(t, s.reads()))},
		{"writing calls around the savepoint", "", inOrder(charge, rolledBack(nothing), charge, execute(`SELECT 1`))},
		{"steps around a call that does nothing", "", inOrder(pay, rolledBack(nothing), pay, execute(`SELECT 1`))},
		{"a call does not replace a lost step", undone, inOrder(rolledBack(pay), nothing, execute(`SELECT 1`))},
		{"a call in a released savepoint", "", inOrder(execute(`SAVEPOINT s`), charge, execute(`RELEASE SAVEPOINT s`))},
		{"a call for each row", "", inOrder(forEachRow(charge), rolledBack(nothing))},
		{"concurrent calls before a savepoint", "", func(ctx context.Context, tx *assent.Tx, local *sql.Tx) error {
			var calls sync.WaitGroup
			errs := make([]error, 8)
			for i := range errs {
				calls.Go(func() { errs[i] = charge(ctx, tx, local) })
			}
			err := execute(`SELECT 1`, `SELECT 2`)(ctx, tx, local)
			calls.Wait()
			return errors.Join(errors.Join(errs...), err, rolledBack(nothing)(ctx, tx, local))
		}},
	})
}

func (s *system) joinsInSavepoints(t *testing.T) {
	s.Service("purser")
	key, shared := assent.Exclusive("items/a"), assent.Shared("items/a")
	writes, nothing := calling(t, s.joins(execute(), key)), calling(t, doesNothing)
	pay := func(ctx context.Context, tx *assent.Tx, _ *sql.Tx) error { return tx.Defer(ctx, "purser", 30) }
	charges := s.enlists(assent.StepOperation{Operation: assent.Operation{Service: "purser", Payload: 30}})
	const reserve = `INSERT INTO reservations VALUES ('under a shared key')`
	ignoresError := func(ctx context.Context, _ *assent.Tx, local *sql.Tx) error {
		wantError(t, statements(`SELECT 1/0`)(ctx, local), "division by zero")
		return nil
	}
	failsAfter := func(further callee) stepIn {
		return func(ctx context.Context, tx *assent.Tx, local *sql.Tx) error {
			join := s.joins(inOrder(calling(t, further), execute(`SELECT 1/0`)), key)
			wantError(t, calling(t, join)(ctx, tx, local), "division by zero")
			return nil
		}
	}
	overHTTP := func(service callee) stepIn {
		return func(ctx context.Context, tx *assent.Tx, _ *sql.Tx) error {
			server := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
				if err := service(r.Context(), r.Header); err != nil {
					t.Error(err)
				}
			}))
			defer server.Close()
			r := httptest.NewRequestWithContext(testkit.Must(participant.ContextWithTransaction(ctx, tx.ID())), http.MethodGet, server.URL, nil)
			response, err := (&participant.Transport{Base: server.Client().Transport}).RoundTrip(r)
			if err != nil {
				return err
			}
			return response.Body.Close()
		}
	}
	s.wantOutcomes(t, s.shop, []stepCase{
		{"a join", undone, rolledBack(writes)},
		{"a join without keys", undone, rolledBack(calling(t, s.joins(execute())))},
		{"a join outside the savepoint", "", inOrder(writes, rolledBack(nothing))},
		{"a join that reads", "", rolledBack(calling(t, s.joins(execute(`SELECT 1`), shared)))},
		{"a join that writes under shared keys", undone, rolledBack(calling(t, s.joins(execute(reserve), shared)))},
		{"a join that changes no row", "", rolledBack(calling(t, s.joins(execute(`DELETE FROM reservations WHERE false`), shared)))},
		{"a join with shared keys that ignores an error", "aborted", func(_ context.Context, tx *assent.Tx, _ *sql.Tx) error {
			wantError(t, s.joins(ignoresError, shared)(t.Context(), tx.Headers()), "ignored an SQL error")
			return nil
		}},
		{"a join with shared keys and a step", undone, rolledBack(calling(t, s.joins(pay, shared)))},
		{"a join that locks later", undone, rolledBack(calling(t, s.joins(func(ctx context.Context, tx *assent.Tx, _ *sql.Tx) error {
			return tx.Lock(ctx, key.Of(s.stock.Service))
		}, shared)))},
		{"a failed join that is retried", "", inOrder(rolledBack(func(ctx context.Context, tx *assent.Tx, local *sql.Tx) error {
			wantError(t, calling(t, s.joins(execute(`SELECT 1/0`), key))(ctx, tx, local), "division by zero")
			return nil
		}), writes)},
		{"a retry after a further service has written", "aborted", inOrder(failsAfter(charges), writes)},
		{"a retry after a call that wrote nothing", "", inOrder(failsAfter(doesNothing), writes)},
		{"a write behind a join that reads", undone, rolledBack(calling(t, s.joins(calling(t, charges), shared)))},
		{"a join after a failed statement", notCounted, rolledBack(func(ctx context.Context, tx *assent.Tx, local *sql.Tx) error {
			wantError(t, statements(`SELECT 1/0`)(ctx, local), "division by zero")
			return writes(ctx, tx, local)
		})},
		{"two services with the same headers", "", calling(t, func(ctx context.Context, header http.Header) error {
			return errors.Join(charges(ctx, header), s.joins(execute(), key)(ctx, header))
		})},
		{"a service that gets only the id", "", calling(t, func(ctx context.Context, header http.Header) error {
			return s.joins(execute(), key)(ctx, http.Header{"Assent-Transaction": header["Assent-Transaction"]})
		})},
		{"a join through Transport", undone, rolledBack(overHTTP(s.joins(execute(), key)))},
	})

	_, err := s.run(t, func(_ context.Context, tx *assent.Tx) error {
		return s.joins(rolledBack(calling(t, charges)), key)(t.Context(), tx.Headers())
	})
	if !errors.Is(err, assent.ErrStepRolledBack) {
		t.Errorf("a join rolls back past its own call: got %v, want ErrStepRolledBack", err)
	}

	// With its branch's context, a call is not affected by the savepoint of a branch that runs beside it.
	_, err = s.run(t, func(outer context.Context, tx *assent.Tx) error {
		beside := func(context.Context, *assent.Tx, *sql.Tx) error {
			return tx.Own(outer, s.stock, func(ctx context.Context, _ *sql.Tx) error { return charges(t.Context(), tx.HeadersContext(ctx)) })
		}
		return tx.Own(outer, s.shop, func(ctx context.Context, local *sql.Tx) error { return rolledBack(beside)(ctx, tx, local) })
	})
	testkit.NoError(t, err)
}
