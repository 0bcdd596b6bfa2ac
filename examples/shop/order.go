package main

import (
	"context"
	"database/sql"
	"errors"
	"fmt"

	"github.com/assent-tx/assent"
)

var (
	errNoSuchItem    = errors.New("no such item")
	errAlreadyStored = errors.New("the order is already stored")
	errIDReused      = errors.New("this id belongs to a different order")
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

// place stores the order, takes the money and the stock, and sends a receipt. Either all of that happens or none
// of it, even if this process is killed at any line.
func (s *shop) place(ctx context.Context, o order) error {
	tx, err := s.db.BeginTx(ctx, nil)
	if err != nil {
		return err
	}
	defer func() { _ = tx.Rollback() }()

	total, err := insertOrder(ctx, tx, o) // ordinary SQL, in the shop's own transaction
	if err != nil {
		return err
	}
	_, err = s.client.Commit(ctx, assent.Local("shop", tx), assent.Submission{ // in place of tx.Commit
		IdempotencyKey: new(o.key()),
		Operations: []assent.Operation{
			{Service: "payments", Payload: map[string]any{"op": "debit", "customer": o.Customer, "amount": total}},
			{Service: "stock", Payload: map[string]any{"op": "take", "item": o.Item, "quantity": o.Quantity}},
			{Service: "mail", Action: "receipt", Payload: receipt{Customer: o.Customer, Order: o.ID, Total: total}},
		},
	})
	if errors.As(err, new(*assent.ReplayedError)) { // the INSERT found no duplicate, so the database has lost the order
		return fmt.Errorf("%w: it is not stored, but %w", errNeedsOperator, err)
	}
	return err
}

// insertOrder returns the order's total price.
func insertOrder(ctx context.Context, tx *sql.Tx, o order) (int64, error) {
	var total int64
	err := tx.QueryRowContext(ctx, `SELECT price * $1 FROM product WHERE item = $2`, o.Quantity, o.Item).Scan(&total)
	if errors.Is(err, sql.ErrNoRows) {
		return 0, errNoSuchItem
	}
	if err != nil {
		return 0, fmt.Errorf("read the price: %w", err)
	}

	// The second request of a double click waits here until the first has committed or rolled back.
	// The primary key also stops a duplicate after Assent has forgotten the idempotency key.
	result, err := tx.ExecContext(ctx, `
		INSERT INTO orders (customer, id, item, quantity, total) VALUES ($1, $2, $3, $4, $5)
		ON CONFLICT (customer, id) DO NOTHING`, o.Customer, o.ID, o.Item, o.Quantity, total)
	if err != nil {
		return 0, fmt.Errorf("insert the order: %w", err)
	}
	inserted, err := result.RowsAffected()
	if err != nil {
		return 0, err
	}
	if inserted == 0 {
		return 0, duplicateError(ctx, tx, o)
	}
	return total, nil
}

// duplicateError tells a retry from a different order with the same id.
func duplicateError(ctx context.Context, tx *sql.Tx, o order) error {
	stored := order{Customer: o.Customer, ID: o.ID}
	row := tx.QueryRowContext(ctx, `SELECT item, quantity FROM orders WHERE customer = $1 AND id = $2`, o.Customer, o.ID)
	if err := row.Scan(&stored.Item, &stored.Quantity); err != nil {
		return fmt.Errorf("read the earlier order: %w", err)
	}
	if stored != o {
		return errIDReused
	}
	return errAlreadyStored
}
