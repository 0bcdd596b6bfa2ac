package main

import (
	"context"
	"database/sql"
	"errors"
	"fmt"

	"github.com/assent-tx/assent"
)

var (
	errAlreadyPlaced = errors.New("already placed")
	errNoSuchItem    = errors.New("no such item")
	errIDReused      = errors.New("this id belongs to a different order")
	errUnconfirmed   = errors.New("the order is stored, but its payment is not confirmed")
)

type shop struct {
	db     *sql.DB
	client *assent.Client
}

type order struct {
	ID       string // chosen when the checkout form is shown, so that every retry has the same one
	Customer string
	Item     string
	Quantity int
}

// key includes the customer, so that the ids of two customers cannot collide.
func (o order) key() string { return "order/" + o.Customer + "/" + o.ID }

// The second request of a double click waits in this statement until the first has committed or rolled back.
// The primary key also stops a duplicate after Assent has forgotten the idempotency key.
const insertOrder = `
	INSERT INTO orders (customer, id, item, quantity, total)
	SELECT $1, $2, item, $4::int, price * $4::int FROM product WHERE item = $3
	ON CONFLICT (customer, id) DO NOTHING RETURNING total`

// place stores the order, takes the money and the stock, and sends a receipt. Either all of that happens or none
// of it, even if this process is killed at any line.
func (s *shop) place(ctx context.Context, o order) error {
	tx, err := s.db.BeginTx(ctx, nil)
	if err != nil {
		return err
	}
	defer func() { _ = tx.Rollback() }()

	var total int64
	row := tx.QueryRowContext(ctx, insertOrder, o.Customer, o.ID, o.Item, o.Quantity)
	if err := row.Scan(&total); err != nil {
		return err // sql.ErrNoRows for a duplicate, or an unknown item
	}
	debit := map[string]any{"op": "debit", "customer": o.Customer, "amount": total}
	take := map[string]any{"op": "take", "item": o.Item, "quantity": o.Quantity}
	mail := receipt{Customer: o.Customer, Order: o.ID, Total: total}

	// In place of tx.Commit:
	_, err = s.client.Commit(ctx, assent.Local("shop", tx), assent.Submission{
		IdempotencyKey: new(o.key()),
		Operations: []assent.Operation{
			{Service: "payments", Payload: debit},
			{Service: "stock", Payload: take},
			{Service: "mail", Action: "receipt", Payload: mail},
		},
	})
	return err
}

// whyNotInserted explains an order for which place has inserted no row.
func (s *shop) whyNotInserted(ctx context.Context, o order) error {
	var same bool
	const compare = `SELECT item = $3 AND quantity = $4 FROM orders WHERE customer = $1 AND id = $2`
	switch err := s.db.QueryRowContext(ctx, compare, o.Customer, o.ID, o.Item, o.Quantity).Scan(&same); {
	case errors.Is(err, sql.ErrNoRows):
		return errNoSuchItem
	case err != nil:
		return err
	case !same:
		return errIDReused
	}
	// The row does not prove the payment: an operator may have forced the abort.
	switch outcome, err := s.client.Outcome(ctx, o.key()); {
	case err != nil:
		return err
	case outcome.State != assent.KeyCommitted: // do not pay now: Assent may only have forgotten the key
		return fmt.Errorf("%w: %s", errUnconfirmed, outcome.State)
	}
	return errAlreadyPlaced
}
