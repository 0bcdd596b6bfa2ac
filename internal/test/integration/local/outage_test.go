//go:build integration

package local

import (
	"cmp"
	"context"
	"database/sql"
	"errors"
	"net/http"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/assent-tx/assent"
	"github.com/assent-tx/assent/assenttest"
	"github.com/assent-tx/assent/internal/test/support/pgtest"
	"github.com/assent-tx/assent/internal/test/support/testkit"
	"github.com/assent-tx/assent/participant"
)

func (s *system) failFastClient(t *testing.T) *assent.Client {
	client, err := assent.New(assent.Config{Endpoints: []string{s.URL}, FailFast: true})
	testkit.NoError(t, err)
	t.Cleanup(client.Close)
	return client
}

func (s *system) voterOutage(t *testing.T) {
	client, down := s.failFastClient(t), s.Service("down")
	down.AfterCommit("send").Answer(assenttest.Broken)
	down.Answer(assenttest.Broken, participant.PhasePrepare, participant.PhaseRollback)
	place := func(key string, more assent.Operation) (order string, err error) {
		local, order := s.order(t)
		submission := payment(order)
		submission.IdempotencyKey = &key
		submission.Operations = append(submission.Operations, more)
		for i := range submission.Operations { // otherwise one order would lock the whole service
			if op := &submission.Operations[i]; op.Action == "" {
				op.Locks = []assent.Lock{{Key: order}}
			}
		}
		_, err = client.Commit(t.Context(), local, submission)
		return order, err
	}
	vote := assent.Operation{Service: "down", Payload: 1}

	// One failing order could be a bad payload, so another transaction fails beside it until the service is back.
	var other sync.WaitGroup
	defer other.Wait()
	other.Go(func() {
		op := assent.Operation{Service: "down", Payload: 1, Locks: []assent.Lock{{Key: "other"}}}
		if _, err := s.Client.Submit(t.Context(), assent.Submission{Timeout: time.Minute, Operations: []assent.Operation{op}}); err != nil {
			t.Error(err)
		}
	})
	first, err := place("first", vote) // its timeout is ten minutes
	wantKind(t, err, "aborted")
	s.want(t, first, 0, 0)
	for _, key := range []string{"first", ""} { // the former stays in use until the service responds
		testkit.Await(t, "an order is not a probe", func() bool {
			_, err := place(cmp.Or(key, assent.NewID()), vote)
			return isDown(err, "down")
		})
	}
	_, err = place("message", assent.Operation{Service: "down", Action: "send", Payload: 1})
	testkit.NoError(t, err)

	down.Answer(assenttest.Yes(nil), participant.PhasePrepare, participant.PhaseRollback)
	testkit.Await(t, "a probe finds the service", func() bool {
		_, err := place(assent.NewID(), vote)
		return err == nil
	})
}

func isDown(err error, service string) bool {
	rejected, ok := errors.AsType[*assent.Error](err)
	return ok && rejected.Details["cause"] == "service_down" && rejected.Details["service"] == service
}

func (s *system) deciderOutage(t *testing.T) {
	client := s.failFastClient(t)
	s.startAgent(t, "stopped")()
	var stored []string
	testkit.Await(t, "an order is rejected", func() bool {
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		local, order := s.order(t)
		local.Service = "stopped"
		commit := local.Commit
		local.Commit = func(ctx context.Context) error {
			defer cancel() // nobody can check it yet
			stored = append(stored, order)
			return commit(ctx)
		}
		_, err := client.Commit(ctx, local, payment(order))
		return isDown(err, "stopped")
	})
	s.startAgent(t, "stopped")
	for _, order := range stored {
		s.want(t, order, 1, 1)
	}
}

func (s *system) starvedCheck(t *testing.T, pg *pgtest.Cluster) {
	s.sql(t, s.adminDatabase, `CREATE DATABASE pooled`)
	s.sql(t, "pooled", `CREATE TABLE orders (id varchar(64) PRIMARY KEY)`)
	dsn := pg.Bouncer(t, "pool_mode = transaction", "default_pool_size = 2").DSN("pooled")
	bounced := *s.server
	bounced.dsn = func(string, string) string { return dsn }
	pooled := &system{server: &bounced, Coordinator: assenttest.Start(t)}
	pooled.Service("bank")
	pooled.startAgent(t, "pooled")
	db, err := sql.Open("pgx", dsn+"&default_query_exec_mode=exec")
	testkit.NoError(t, err)
	defer db.Close()
	const warning, starved = "checks local commits through a pooler", "gets no server connection"
	if pooled.agentLog.Contains(warning) || s.agentLog.Contains(warning) {
		t.Error("an agent that checks nothing, or that connects directly, warns of a pooler")
	}

	tx, order := begin(t, db, sql.LevelDefault)
	local := assent.Local("pooled", tx)
	commit := local.Commit
	var waiters sync.WaitGroup
	local.Commit = func(ctx context.Context) error {
		err := commit(ctx)
		for range 2 { // these stand for orders that wait for this one's keys
			waiter, _ := begin(t, db, sql.LevelDefault)
			waiters.Go(func() {
				defer func() { _ = waiter.Rollback() }()
				testkit.Await(t, "the agent notices", func() bool { return pooled.agentLog.Contains(starved) })
			})
		}
		return err
	}
	_, err = pooled.Client.Commit(t.Context(), local, payment(order))
	waiters.Wait()
	testkit.NoError(t, err)
	testkit.Await(t, "the finding appears", func() bool {
		return strings.Contains(pooled.request(t, http.MethodGet, "/v1/findings"), "check_starved")
	})
	if !pooled.agentLog.Contains(warning) {
		t.Error("the agent has not warned of the pooler")
	}
}
