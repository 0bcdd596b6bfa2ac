//go:build integration

package local

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"net/http"
	"path"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/assent-tx/assent"
	"github.com/assent-tx/assent/assenttest"
	"github.com/assent-tx/assent/internal/test/support/testkit"
)

type workFunc func(ctx context.Context, local assent.LocalTx, prepared *assent.Transaction) error

// pool returns work that runs a function on the pool's only connection.
type pool func(workFunc) assent.LocalWork

// patient keeps a timeout from coming to the aid of a client that omits a request.
func patient(work assent.LocalWork) assent.LocalWork {
	work.IdleTimeout = 10 * time.Minute
	return work
}

func poolOf(db *sql.DB) pool {
	return func(f workFunc) assent.LocalWork {
		return patient(assent.Work("shop-db", db, func(ctx context.Context, tx *sql.Tx, prepared *assent.Transaction) error {
			return f(ctx, assent.Local("shop-db", tx), prepared)
		}))
	}
}

// pools returns a pool for each way in which the client sends its statements.
func (s *system) pools(t *testing.T) map[string]pool {
	if s.driver == "mysql" {
		manual := s.open(t, "app", "shop?autocommit=0")
		manual.SetMaxOpenConns(1)
		return map[string]pool{"sql": poolOf(s.db), "without autocommit": poolOf(manual)}
	}
	native, err := pgxpool.New(t.Context(), s.dsn("app", "shop")+"&pool_max_conns=1")
	testkit.NoError(t, err)
	t.Cleanup(native.Close)
	return map[string]pool{
		"sql": poolOf(s.db),
		"pgx": func(f workFunc) assent.LocalWork {
			return patient(assent.WorkPgx("shop-db", native, func(ctx context.Context, tx pgx.Tx, prepared *assent.Transaction) error {
				return f(ctx, assent.LocalPgx("shop-db", tx), prepared)
			}))
		},
		"hand-written": func(f workFunc) assent.LocalWork {
			return changeTx(poolOf(s.db)(f), func(l *assent.LocalTx) {
				*l = assent.LocalTx{Exec: l.Exec, Commit: l.Commit, Rollback: l.Rollback, BeforeCommit: l.BeforeCommit}
			})
		},
	}
}

func changeTx(work assent.LocalWork, change func(*assent.LocalTx)) assent.LocalWork {
	begin := work.Begin
	work.Begin = func(ctx context.Context) (assent.LocalTx, error) {
		local, err := begin(ctx)
		if err == nil {
			change(&local)
		}
		return local, err
	}
	return work
}

// insertThen inserts an order, and then calls next unless that is nil.
func insertThen(order string, next workFunc) workFunc {
	return func(ctx context.Context, local assent.LocalTx, prepared *assent.Transaction) error {
		if err := local.Exec(ctx, insertOrder(order)); err != nil || next == nil {
			return err
		}
		return next(ctx, local, prepared)
	}
}

func untouched(t *testing.T) assent.LocalWork {
	return assent.LocalWork{Service: "shop-db", Begin: func(context.Context) (assent.LocalTx, error) {
		t.Error("the call took a connection")
		return assent.LocalTx{}, errBroken
	}}
}

func (s *system) reservesFirst(t *testing.T) {
	s.bank.Answer(assenttest.No("insufficient funds"))
	_, err := s.Client.ReserveFirst(t.Context(), payment(assent.NewID()), untouched(t))
	wantKind(t, err, "aborted")

	s.bank.Answer(assenttest.Yes("receipt"))
	for _, submission := range []assent.Submission{{IdempotencyKey: new("first/1")}, {ID: assent.NewID()}} {
		order, results := assent.NewID(), ""
		submission.Operations, submission.Timeout = payment(order).Operations, payment(order).Timeout
		got, err := s.Client.ReserveFirst(t.Context(), submission, poolOf(s.db)(insertThen(order,
			func(_ context.Context, _ assent.LocalTx, prepared *assent.Transaction) error {
				results += fmt.Sprintf("%s", prepared.Branches[0].RawResults)
				return nil
			})))
		testkit.NoError(t, err)
		if !got.Committed() || results != `["receipt"]` {
			t.Errorf("result = %+v, and the function got %s", got, results)
		}
		_, err = s.Client.ReserveFirst(t.Context(), submission, untouched(t))
		wantKind(t, err, "replayed")
		s.want(t, order, 1, 1)
	}

	if s.driver == "pgx" {
		conn, err := pgx.Connect(t.Context(), s.dsn("app", "shop"))
		testkit.NoError(t, err)
		defer conn.Close(t.Context())
		tx, err := conn.Begin(t.Context())
		testkit.NoError(t, err)
		_, err = s.Client.ReserveFirst(t.Context(), payment(assent.NewID()),
			assent.WorkPgx("shop-db", tx, func(context.Context, pgx.Tx, *assent.Transaction) error { return nil }))
		wantError(t, err, "inside an open transaction")
	}
}

func (s *system) failedWork(t *testing.T) {
	client := s.clientWith(t, func(string) error { return nil })
	for name, work := range s.pools(t) {
		var cancel func()
		for cause, f := range map[string]workFunc{
			errBroken.Error(): func(context.Context, assent.LocalTx, *assent.Transaction) error { return errBroken },
			"in the function": func(context.Context, assent.LocalTx, *assent.Transaction) error { panic("in the function") },
			"context canceled": func(context.Context, assent.LocalTx, *assent.Transaction) error {
				cancel()
				return nil
			},
			"has ended early": func(ctx context.Context, local assent.LocalTx, _ *assent.Transaction) error {
				testkit.NoError(t, local.Rollback(ctx))
				return nil
			},
		} {
			t.Log(name, cause)
			order := assent.NewID()
			err := func() (err error) {
				defer func() {
					if panicked := recover(); panicked != nil {
						err = fmt.Errorf("%v", panicked)
					}
				}()
				var ctx context.Context
				ctx, cancel = context.WithCancel(t.Context())
				defer cancel()
				_, err = client.ReserveFirst(ctx, payment(order), work(insertThen(order, f)))
				return err
			}()
			wantError(t, err, cause)
			if cause == errBroken.Error() && err != errBroken { //nolint:errorlint // it must be unchanged
				t.Errorf("error = %v, want the function's own", err)
			}
			s.want(t, order, 0, 0)
		}
	}
}

// sameIDTwice lets both calls get the mark, since the second looks like a retry to the coordinator.
func (s *system) sameIDTwice(t *testing.T) {
	first, second := assent.NewID(), assent.NewID()
	submission := payment(first)
	submission.ID = assent.NewID()
	_, err := s.Client.ReserveFirst(t.Context(), submission, poolOf(s.db)(insertThen(second,
		func(context.Context, assent.LocalTx, *assent.Transaction) error {
			_, err := s.Client.ReserveFirst(t.Context(), submission, poolOf(s.open(t, "app", "shop"))(insertThen(first, nil)))
			return err
		})))
	wantKind(t, err, "replayed")
	s.want(t, first, 1, 1)
	s.want(t, second, 0, 0)
}

func (s *system) connectionReturns(t *testing.T) {
	inUse := -1
	client := s.clientWith(t, func(request string) error {
		if path.Base(request) == "commit" {
			inUse = s.db.Stats().InUse
		}
		return nil
	})
	order := assent.NewID()
	_, err := client.ReserveFirst(t.Context(), payment(order), poolOf(s.db)(insertThen(order, nil)))
	testkit.NoError(t, err)
	if inUse != 0 {
		t.Errorf("%d connections were in use during the commit request", inUse)
	}

	held := make(heldChecks)
	early, err := assent.New(assent.Config{Endpoints: []string{s.URL}, HTTPClient: &http.Client{Transport: held}, ReturnEarly: true})
	testkit.NoError(t, err)
	order = assent.NewID()
	got, err := early.ReserveFirst(t.Context(), payment(order), poolOf(s.db)(insertThen(order, nil)))
	close(held)
	early.Close()
	testkit.NoError(t, err)
	if got.State != "committing" {
		t.Errorf("result = %+v", got)
	}
	s.want(t, order, 1, 1)
}

func (s *system) awaitAbort(ctx context.Context, t *testing.T, id string) {
	testkit.Await(t, "the check has run", func() bool {
		got, err := s.Client.Get(ctx, id)
		return err == nil && got.Aborted()
	})
}

// untilConnected repeats a call with a short idle timeout, which on a busy machine may end before the function starts.
func untilConnected(t *testing.T, call func() error) (err error) {
	testkit.Await(t, "a call has its connection in time", func() bool {
		err = call()
		return !strings.Contains(fmt.Sprint(err), "no connection")
	})
	return err
}

func (s *system) lateWork(t *testing.T) {
	order := assent.NewID()
	slow := poolOf(s.db)(insertThen(order, func(ctx context.Context, _ assent.LocalTx, prepared *assent.Transaction) error {
		s.awaitAbort(context.WithoutCancel(ctx), t, prepared.ID)
		return nil
	}))
	slow.IdleTimeout = 200 * time.Millisecond
	err := untilConnected(t, func() error {
		_, err := s.Client.ReserveFirst(t.Context(), payment(order), slow)
		return err
	})
	wantKind(t, err, "aborted")
	wantError(t, err, "IDLE_TIMEOUT at shop-db: the function ended after the idle timeout or the timeout, which left it 200ms")
	s.want(t, order, 0, 0)

	// The submission's timeout ends the wait for a connection, although the idle timeout is longer.
	taken, err := s.db.Conn(t.Context())
	testkit.NoError(t, err)
	submission := payment(order)
	submission.Timeout = time.Second
	testkit.Await(t, "a call has its mark in time", func() bool {
		_, err = s.Client.ReserveFirst(t.Context(), submission, poolOf(s.db)(insertThen(order, nil)))
		return errors.Is(err, context.DeadlineExceeded)
	})
	wantKind(t, err, "aborted")
	wantError(t, err, "NO_CONNECTION at shop-db")
	wantError(t, err, "Config.ReserveFirstLimit, or move the call out of a transaction")
	testkit.NoError(t, taken.Close())
	s.want(t, order, 0, 0)
}

func (s *system) hungWork(t *testing.T) {
	other := s.open(t, "app", "shop")
	for name, work := range s.pools(t) {
		order := assent.NewID()
		var handle assent.LocalTx
		hung := work(insertThen(order, func(ctx context.Context, local assent.LocalTx, _ *assent.Transaction) error {
			handle = local
			testkit.Await(t, "the function's context has ended", func() bool { return ctx.Err() != nil })
			_, err := other.ExecContext(context.WithoutCancel(ctx), insertOrder(order)) // waits for the function's own row
			testkit.NoError(t, err)
			return nil
		}))
		hung.IdleTimeout = 200 * time.Millisecond
		wantError(t, untilConnected(t, func() error {
			_, err := s.Client.ReserveFirst(t.Context(), payment(order), hung)
			return err
		}), "IDLE_TIMEOUT")
		s.want(t, order, 1, 0) // the other connection's row

		order = assent.NewID()
		if handle.Exec(t.Context(), insertOrder(order)) == nil {
			t.Errorf("%s: the handle works after the call", name)
		}
		_, err := s.Client.ReserveFirst(t.Context(), payment(order), work(insertThen(order, nil)))
		testkit.NoError(t, err)
		s.want(t, order, 1, 1)
	}
}

// oppositeOrders lets Commit hold a row or the only connection, and want the key that ReserveFirst holds.
func (s *system) oppositeOrders(t *testing.T) {
	for cause, db := range map[string]*sql.DB{"no connection": s.db, "uplicate": s.open(t, "app", "shop")} {
		local, order := s.order(t)
		locking := func(payload string) assent.Submission {
			submission := payment(payload)
			submission.Operations[0].Locks = []assent.Lock{assent.Exclusive("account/1")}
			return submission
		}
		committed := make(chan error, 1)
		work := poolOf(db)(insertThen(order, nil))
		work.IdleTimeout = 400 * time.Millisecond
		begin, commit := work.Begin, sync.OnceFunc(func() {
			go func() {
				_, err := s.Client.Commit(t.Context(), local, locking(order))
				committed <- err
			}()
		})
		work.Begin = func(ctx context.Context) (assent.LocalTx, error) {
			commit()
			return begin(ctx)
		}
		loser, began := assent.NewID(), time.Now()
		_, err := s.Client.ReserveFirst(t.Context(), locking(loser), work)
		commit() // on a busy machine, the time may have passed before Begin
		text := fmt.Sprint(err)
		// If Commit keeps the row for a second after the timeout, the function is stopped before it sees the duplicate.
		stopped := db != s.db && time.Since(began) > time.Second && strings.Contains(text, "IDLE_TIMEOUT")
		if !strings.Contains(text, cause) && !strings.Contains(text, "no connection") && !stopped {
			t.Errorf("error = %v, want one with %q", err, cause)
		}
		testkit.NoError(t, <-committed)
		s.want(t, order, 1, 1)

		_, err = s.Client.ReserveFirst(t.Context(), locking(loser), poolOf(db)(insertThen(loser, nil)))
		testkit.NoError(t, err)
		s.want(t, loser, 1, 1) // the retry's payment, and none of the call that timed out
	}
}

// statementsOfWork counts the round trips that the client adds between BEGIN and COMMIT.
func (s *system) statementsOfWork(t *testing.T) {
	var sent []string
	order := assent.NewID()
	_, err := s.Client.ReserveFirst(t.Context(), payment(order), changeTx(poolOf(s.db)(insertThen(order, nil)), func(l *assent.LocalTx) {
		exec := l.Exec
		l.Exec = func(ctx context.Context, statement string) error {
			sent = append(sent, statement)
			return exec(ctx, statement)
		}
	}))
	testkit.NoError(t, err)
	if len(sent) != 2 || !strings.Contains(sent[1], "SET CONSTRAINTS") { // the trace, and the mark with its checks
		t.Errorf("ReserveFirst sent %q", sent)
	}
	s.want(t, order, 1, 1)
}
