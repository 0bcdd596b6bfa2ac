package main

import (
	"context"
	"database/sql"
	"encoding/json"
	"errors"
	"fmt"

	"github.com/assent-tx/assent"
	"github.com/assent-tx/assent/participant"
)

// tcc pays for an item with bonus points. Too few points remain for the second order, so its item is released.
func tcc(ctx context.Context, s *env) error {
	stock, err := startSupply(ctx, s, "example-stock", 5)
	if err != nil {
		return err
	}
	points, err := startSupply(ctx, s, "example-points", 100)
	if err != nil {
		return err
	}
	for order := 1; order <= 2; order++ {
		_, err := s.client.Submit(ctx, assent.Submission{Completed: true, Operations: []assent.Operation{
			{Service: "example-stock", Payload: 1},
			{Service: "example-points", Payload: 60},
		}})
		if err := s.report(fmt.Sprint("order ", order), err); err != nil {
			return err
		}
	}
	return errors.Join(s.show(ctx, "stock", stock, supplyLeft), s.show(ctx, "points", points, supplyLeft))
}

// supply manages a quantity, such as stock or points. An operation's payload is the amount to take.
type supply struct{}

const supplyLeft = `SELECT free || ' free, ' || reserved || ' reserved' FROM supply`

func startSupply(ctx context.Context, s *env, name string, free int) (*service, error) {
	schema := fmt.Sprintf(`CREATE TABLE supply AS SELECT %d AS free, 0 AS reserved`, free)
	return s.start(ctx, schema, participant.Config{Service: name, Handler: supply{}})
}

// Prepare is the try step: it reserves the amount, so that Commit cannot fail. A refusal discards its writes.
func (supply) Prepare(ctx context.Context, tx *sql.Tx, b participant.Branch) ([]json.RawMessage, error) {
	return nil, move(ctx, tx, b, `UPDATE supply SET free = free - ?1, reserved = reserved + ?1 RETURNING free`)
}

// Commit is the confirm step: it consumes the reservation.
func (supply) Commit(ctx context.Context, tx *sql.Tx, b participant.Branch) error {
	return move(ctx, tx, b, `UPDATE supply SET reserved = reserved - ?1 RETURNING free`)
}

// Rollback is the cancel step: it releases the reservation.
func (supply) Rollback(ctx context.Context, tx *sql.Tx, b participant.Branch) error {
	return move(ctx, tx, b, `UPDATE supply SET free = free + ?1, reserved = reserved - ?1 RETURNING free`)
}

func move(ctx context.Context, tx *sql.Tx, b participant.Branch, update string) error {
	for _, operation := range b.Operations {
		var amount uint32
		if json.Unmarshal(operation, &amount) != nil {
			return participant.No("not an amount")
		}
		var free int64
		if err := tx.QueryRowContext(ctx, update, amount).Scan(&free); err != nil {
			return err
		}
		if free < 0 {
			return participant.No("not enough left")
		}
	}
	return nil
}
