//go:build integration

package local

import (
	"context"
	"crypto/sha256"
	"database/sql"
	"encoding/hex"
	"errors"
	"sync"
	"testing"
	"time"

	"github.com/assent-tx/assent"
	"github.com/assent-tx/assent/assenttest"
	"github.com/assent-tx/assent/internal/test/support/testkit"
)

// deliver calls RunLocal with a key, and with a function that adds these operations.
func deliver(t *testing.T, client *assent.Client, local assent.LocalTx, key string, operations ...assent.Operation) error {
	local.IdleTimeout = 10 * time.Minute
	submission := assent.Submission{IdempotencyKey: &key, Timeout: local.IdleTimeout}
	return client.RunLocal(t.Context(), local, submission, func(ctx context.Context) error { return assent.Add(ctx, operations...) })
}

// secondOrder is like order, on a connection of its own.
func (s *system) secondOrder(t *testing.T) (local assent.LocalTx, order string) {
	tx, order := begin(t, s.open(t, "app", "shop"), sql.LevelDefault)
	return assent.Local("shop-db", tx), order
}

func (s *system) keyWithoutOperations(t *testing.T) {
	for _, client := range []*assent.Client{s.Client, assenttest.NewRecorder(t).Client} {
		local, first := s.order(t)
		local.BeforeCommit = func(context.Context, *assent.Transaction) error { return errors.New("there are no results to store") }
		testkit.NoError(t, deliver(t, client, local, first))
		local, second := s.order(t)
		wantKind(t, deliver(t, client, local, first), "replayed")
		local, third := s.order(t)
		wantError(t, deliver(t, client, local, first, payment(third).Operations...), assent.ReasonIdempotencyKeyConflict)
		s.want(t, first, 1, 0)
		s.want(t, second, 0, 0)
		s.want(t, third, 0, 0)
	}

	// A function that writes nothing takes the key too. It may have found an order whose key has expired.
	for _, begin := range s.adapters(t) {
		key := assent.NewID()
		testkit.NoError(t, deliver(t, s.Client, begin(), key))
		wantKind(t, deliver(t, s.Client, begin(), key), "replayed")
	}
}

func (s *system) concurrentDeliveries(t *testing.T) {
	var locals [2]assent.LocalTx
	var orders [2]string
	var errs [2]error
	locals[0], orders[0] = s.order(t)
	locals[1], orders[1] = s.secondOrder(t)
	var deliveries sync.WaitGroup
	for i, local := range locals {
		deliveries.Go(func() { errs[i] = deliver(t, s.Client, local, orders[0]) })
	}
	deliveries.Wait()
	winner := 0
	if errs[0] != nil {
		winner = 1
	}
	wantKind(t, errs[winner], "committed")
	wantKind(t, errs[1-winner], "replayed")
	s.want(t, orders[winner], 1, 0)
	s.want(t, orders[1-winner], 0, 0)
}

// The first delivery creates an order and pays. The retry finds that order, and so adds no operation.
func (s *system) retryFindsOrder(t *testing.T) {
	for client, payments := range map[*assent.Client]int{s.Client: 1, assenttest.NewRecorder(t).Client: 0} {
		local, order := s.order(t)
		testkit.NoError(t, deliver(t, client, local, order, payment(order).Operations...))
		local, note := s.order(t) // the retry may still write, as an upsert does
		testkit.NoError(t, deliver(t, client, local, order))
		s.want(t, order, 1, payments)
		s.want(t, note, 1, 0)
	}

	// A key that another database has decided is no sign that this database has the work.
	stop := s.startAgent(t, "ledger-db")
	defer stop()
	local, first := s.order(t)
	testkit.NoError(t, deliver(t, s.Client, local, first))
	local, second := s.order(t)
	local.Service = "ledger-db"
	wantError(t, deliver(t, s.Client, local, first), assent.ReasonIdempotencyKeyConflict)
	s.want(t, second, 0, 0)
}

// Each delivery has the same key and the same stored id.
func (s *system) retryWithStoredID(t *testing.T) {
	deliverAs := func(id string, local assent.LocalTx, key string, operations ...assent.Operation) error {
		local.IdleTimeout = 10 * time.Minute
		submission := assent.Submission{ID: id, IdempotencyKey: &key, Timeout: local.IdleTimeout, Operations: operations}
		return s.Client.RunLocal(t.Context(), local, submission, func(context.Context) error { return nil })
	}
	local, order := s.order(t)
	id := idForKey(order)
	testkit.NoError(t, deliverAs(id, local, order, payment(order).Operations...))
	local, note := s.order(t)
	testkit.NoError(t, deliverAs(id, local, order))
	s.want(t, order, 1, 1)
	s.want(t, note, 1, 0)

	// An abort frees the key, but not the id.
	local, order = s.order(t)
	id = idForKey(order)
	local.BeforeCommit = func(context.Context, *assent.Transaction) error { return errBroken }
	wantError(t, deliverAs(id, local, order, payment(order).Operations...), errBroken.Error())
	local, note = s.order(t)
	wantError(t, deliverAs(id, local, order), assent.ReasonIDConflict)
	s.want(t, note, 0, 0)

	// A conflict does not let a call repeat the writes of one without operations.
	local, _ = s.order(t)
	other := idForKey(order)
	testkit.NoError(t, deliverAs(other, local, order))
	for _, id := range []string{id, other, ""} {
		local, duplicate := s.order(t)
		local.Locks = []assent.Lock{{Key: "another"}}
		if err := deliverAs(id, local, order); err == nil {
			t.Errorf("the duplicate with the id %q has committed", id)
		}
		s.want(t, duplicate, 0, 0)
	}
}

// idForKey returns a new id that names the shard of an idempotency key.
func idForKey(key string) string {
	id, hash := assent.NewID(), sha256.Sum256([]byte(key))
	return id[:15] + hex.EncodeToString(hash[:])[:3] + id[18:]
}

func (s *system) readOnlyWithKey(t *testing.T) {
	db, key := s.open(t, "app", "shop"), assent.NewID()
	for range 2 {
		tx, err := db.BeginTx(t.Context(), &sql.TxOptions{ReadOnly: true})
		testkit.NoError(t, err)
		testkit.NoError(t, deliver(t, s.Client, assent.Local("shop-db", tx), key))
	}

	// A transaction may write before it becomes read-only.
	local, order := s.order(t)
	testkit.NoError(t, local.Exec(t.Context(), "SET TRANSACTION READ ONLY"))
	wantError(t, deliver(t, s.Client, local, key), "25006")
	s.want(t, order, 0, 0)
}

// A delivery without operations meets an open one with a payment, which then aborts.
func (s *system) holderAborts(t *testing.T) {
	holder, unpaid := s.secondOrder(t)
	local, order := s.order(t)
	submitted := make(chan struct{})
	noteSubmission := sync.OnceFunc(func() { close(submitted) })
	client := s.clientWith(t, func(string) error {
		noteSubmission()
		return nil
	})
	delivered := make(chan error, 1)
	holder.BeforeCommit = func(context.Context, *assent.Transaction) error {
		go func() {
			defer noteSubmission()
			delivered <- deliver(t, client, local, order)
		}()
		<-submitted
		return errBroken
	}
	wantError(t, deliver(t, s.Client, holder, order, payment(unpaid).Operations...), errBroken.Error())
	testkit.NoError(t, <-delivered)
	local, duplicate := s.order(t)
	wantKind(t, deliver(t, s.Client, local, order), "replayed")
	s.want(t, unpaid, 0, 0)
	s.want(t, order, 1, 0)
	s.want(t, duplicate, 0, 0)
}
