//go:build integration

package local

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/assent-tx/assent"
	"github.com/assent-tx/assent/assenttest"
	"github.com/assent-tx/assent/internal/test/support/testkit"
)

// adapters returns a function for each built-in adapter, which begins a transaction. Each reuses one connection.
func (s *system) adapters(t *testing.T) []func() assent.LocalTx {
	all := []func() assent.LocalTx{func() assent.LocalTx {
		tx, err := s.db.BeginTx(t.Context(), nil)
		testkit.NoError(t, err)
		return assent.Local("shop-db", tx)
	}}
	if s.driver != "pgx" {
		return all
	}
	pool, err := pgxpool.New(t.Context(), s.dsn("app", "shop")+"&pool_max_conns=1")
	testkit.NoError(t, err)
	t.Cleanup(pool.Close)
	return append(all, func() assent.LocalTx {
		tx, err := pool.Begin(t.Context())
		testkit.NoError(t, err)
		return assent.LocalPgx("shop-db", tx)
	})
}

// program makes random savepoints in plain SQL, and pays for each row that it inserts.
type program struct {
	*rand.Rand
	local      assent.LocalTx
	prefix     string
	rows       int
	savepoints []string
}

func (p *program) step(ctx context.Context) error {
	choice := p.IntN(7)
	switch {
	case choice < 3:
		return p.addLines(ctx, 1+p.IntN(3))
	case choice < 5 || len(p.savepoints) == 0:
		name := fmt.Sprint("s", len(p.savepoints))
		p.savepoints = append(p.savepoints, name)
		return p.local.Exec(ctx, "SAVEPOINT "+name)
	}
	i := p.IntN(len(p.savepoints))
	name := p.savepoints[i]
	if choice == 5 {
		p.savepoints = p.savepoints[:i]
		return p.local.Exec(ctx, "RELEASE SAVEPOINT "+name)
	}
	p.savepoints = p.savepoints[:i+1]
	return p.local.Exec(ctx, "ROLLBACK TO SAVEPOINT "+name)
}

// addLines inserts n rows, and then calls Add for them concurrently.
func (p *program) addLines(ctx context.Context, n int) error {
	var ids []string
	for range n {
		p.rows++
		ids = append(ids, fmt.Sprintf("%s-%03d", p.prefix, p.rows))
	}
	if err := p.local.Exec(ctx, insertOrder(strings.Join(ids, "'), ('"))); err != nil {
		return err
	}
	errs := make([]error, n)
	var adds sync.WaitGroup
	for i, id := range ids {
		adds.Go(func() { errs[i] = assent.Add(ctx, payment(id).Operations...) })
	}
	adds.Wait()
	return errors.Join(errs...)
}

// paidFor returns the sorted payloads of submissions, which are all strings.
func paidFor(submissions []assent.Submission) (ids []string) {
	for _, s := range submissions {
		for _, op := range s.Operations {
			ids = append(ids, strings.Trim(fmt.Sprintf("%s", op.Payload), `"`))
		}
	}
	slices.Sort(ids)
	return ids
}

func (s *system) randomSavepoints(t *testing.T) {
	for i, begin := range s.adapters(t) {
		recorder, prefix, inserted := assenttest.NewRecorder(t), fmt.Sprint("line", i), 0
		for seed := range uint64(30) {
			p := &program{Rand: rand.New(rand.NewPCG(seed, 0)), local: begin(), prefix: fmt.Sprintf("%s-%02d", prefix, seed)}
			testkit.NoError(t, recorder.Client.RunLocal(t.Context(), p.local, assent.Submission{}, func(ctx context.Context) (err error) {
				for n := p.IntN(16); n > 0 && err == nil; n-- {
					err = p.step(ctx)
				}
				return err
			}))
			inserted += p.rows
		}
		stored := strings.Fields(s.sql(t, "shop", `SELECT id FROM orders WHERE id LIKE '`+prefix+`%'`))
		slices.Sort(stored)
		if paid := paidFor(recorder.Submissions()); !slices.Equal(paid, stored) || len(stored) == 0 || len(stored) == inserted {
			t.Errorf("of %d rows, named after their seeds, these are stored:\n%v\nand these are paid:\n%v", inserted, stored, paid)
		}
	}

	local, order := s.order(t)
	testkit.NoError(t, s.Client.RunLocal(t.Context(), local, assent.Submission{Timeout: payment(order).Timeout}, func(ctx context.Context) error {
		return assent.Add(ctx, payment(order).Operations...)
	}))
	s.want(t, order, 1, 1)
}

func (s *system) failedRuns(t *testing.T) {
	wantError(t, assent.Add(t.Context(), assent.Operation{}), "RunLocal")
	for cause, spoil := range map[string]func(context.Context, assent.LocalTx) error{
		errBroken.Error(): func(context.Context, assent.LocalTx) error { return errBroken },
		"unsupported type": func(ctx context.Context, _ assent.LocalTx) error {
			_ = assent.Add(ctx, assent.Operation{Service: "bank", Payload: func() {}})
			return nil
		},
		"operations": func(ctx context.Context, l assent.LocalTx) error { return l.Exec(ctx, "ROLLBACK TO SAVEPOINT outside") },
	} {
		local, order := s.order(t)
		testkit.NoError(t, local.Exec(t.Context(), "SAVEPOINT outside"))
		var late context.Context
		err := s.Client.RunLocal(t.Context(), local, assent.Submission{}, func(ctx context.Context) error {
			late = ctx //nolint:fatcontext // to use it too late
			return errors.Join(assent.Add(ctx, payment(order).Operations...), spoil(ctx, local))
		})
		wantError(t, err, cause)
		wantError(t, assent.Add(late, payment(order).Operations...), "assent:")
		s.want(t, order, 0, 0)
	}

	local, order := s.order(t)
	local.Query = nil
	wantError(t, s.Client.RunLocal(t.Context(), local, payment(order), func(context.Context) error { return nil }), "Query")
	s.want(t, order, 0, 0)
}

func (s *system) storesResult(t *testing.T) {
	s.Service("cards").Action("charge").Answer(assenttest.Yes("ch_1"))
	local, order := s.order(t)
	local.BeforeCommit = func(ctx context.Context, prepared *assent.Transaction) error {
		return local.Exec(ctx, insertOrder(strings.Trim(string(prepared.Branches[1].RawResult), `"`)))
	}
	submission := payment(order)
	submission.Operations = append(submission.Operations, assent.Operation{Service: "cards", Action: "charge", Payload: order})
	_, err := s.Client.Commit(t.Context(), local, submission)
	testkit.NoError(t, err)
	s.want(t, order, 1, 1)
	s.want(t, "ch_1", 1, 0)
}

func (s *system) misusedCallback(t *testing.T) {
	for cause, misuse := range map[string]func(context.Context) error{
		errBroken.Error(): func(context.Context) error { return errBroken },
		"too late": func(ctx context.Context) error {
			_ = assent.Add(ctx, payment("another").Operations...)
			return nil
		},
	} {
		local, order := s.order(t)
		local.BeforeCommit = func(ctx context.Context, _ *assent.Transaction) error { return misuse(ctx) }
		_, err := s.Client.Commit(t.Context(), local, payment(order))
		wantKind(t, err, "aborted")
		wantError(t, err, cause)
		s.want(t, order, 0, 0)
	}
}
