package main

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"time"

	"github.com/assent-tx/assent"
	"github.com/assent-tx/assent/participant"
)

// outbox stores each order in a local transaction, and sends an email for exactly those that were stored,
// even though the shop fails twice before it can report the outcome to the coordinator.
func outbox(ctx context.Context, s *env) error {
	shop, err := s.start(ctx, `CREATE TABLE orders (id INTEGER)`, participant.Config{
		Service: "example-shop", Actions: map[string]participant.Action{"stored": participant.Marked()},
	})
	if err != nil {
		return err
	}
	mail, err := s.start(ctx, `CREATE TABLE mails (id INTEGER)`, participant.Config{
		Service: "example-mail", Actions: map[string]participant.Action{"send": participant.Action{}.WithDo(send)},
	})
	if err != nil {
		return err
	}
	errFails := errors.New("the shop fails")
	for i, commit := range []func(*sql.Tx) error{
		(*sql.Tx).Commit,
		func(*sql.Tx) error { return fmt.Errorf("%w before its local commit", errFails) },
		func(local *sql.Tx) error {
			return errors.Join(local.Commit(), fmt.Errorf("%w after its local commit", errFails))
		},
	} {
		if err := placeOrder(ctx, s.client, shop, i+1, commit); errors.Is(err, errFails) {
			fmt.Fprintf(s.out, "order %d: %v\n", i+1, err)
		} else if err := s.report(fmt.Sprint("order ", i+1), err); err != nil {
			return err
		}
	}
	if err := s.drain(ctx); err != nil { // waits for the checks and the emails
		return err
	}
	const all = `SELECT group_concat(id, ', ' ORDER BY id) FROM `
	return errors.Join(s.show(ctx, "stored", shop, all+"orders"), s.show(ctx, "mailed", mail, all+"mails"))
}

func placeOrder(ctx context.Context, client *assent.Client, shop *service, order int, commit func(*sql.Tx) error) error {
	return client.Run(ctx, func(ctx context.Context, tx *assent.Tx) error {
		key := fmt.Sprint("order/", order) // the lock keeps an order's messages in the order of its local commits
		if err := tx.Lock(ctx, assent.Exclusive(key).Of("example-shop")); err != nil {
			return err
		}
		if err := tx.AfterCommitInOrder(ctx, "example-mail", "send", key, order); err != nil {
			return err
		}
		local, err := shop.db.BeginTx(ctx, nil)
		if err != nil {
			return err
		}
		defer func() { _ = local.Rollback() }()
		if err := shop.Mark(ctx, local, tx.ID()); err != nil {
			return err
		}
		if _, err := local.ExecContext(ctx, `INSERT INTO orders VALUES (?)`, order); err != nil {
			return err
		}
		return commit(local)
	}, assent.WithCheck("example-shop", "stored", nil), assent.WithIdleTimeout(3*time.Second))
}

func send(ctx context.Context, tx *sql.Tx, order int) (any, error) {
	_, err := tx.ExecContext(ctx, `INSERT INTO mails VALUES (?)`, order)
	return nil, err
}
