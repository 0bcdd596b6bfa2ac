package main

import (
	"context"
	"database/sql"
	"errors"

	"google.golang.org/protobuf/types/known/emptypb"
)

type payment struct {
	UnimplementedPaymentServer
	db *sql.DB
}

// Charge takes money from a card, unless its token is "expired".
func (p payment) Charge(ctx context.Context, r *ChargeRequest) (*ChargeResponse, error) {
	response := &ChargeResponse{}
	return response, once(ctx, p.db, response, func(tx *sql.Tx) (string, error) {
		if r.GetCardToken() == "expired" || r.GetCents() <= 0 {
			return "card declined", nil
		}
		return "", tx.QueryRowContext(ctx, `INSERT INTO payments (order_id, cents, note) VALUES ($1, $2, 'charge') RETURNING id`,
			r.GetOrder(), r.GetCents()).Scan(&response.ChargeId)
	})
}

// Refund pays a charge back. It is an undo, so it never refuses: an unknown charge is an error, which is not stored.
func (p payment) Refund(ctx context.Context, r *RefundRequest) (*emptypb.Empty, error) {
	response := &emptypb.Empty{}
	return response, once(ctx, p.db, response, func(tx *sql.Tx) (string, error) {
		return "", tx.QueryRowContext(ctx,
			`INSERT INTO payments (order_id, cents, note) SELECT order_id, $1, $2 FROM payments WHERE id = $3 RETURNING id`,
			-r.GetCents(), r.GetReason(), r.GetChargeId()).Scan(new(int64))
	})
}

type stock struct {
	UnimplementedStockServer
	db *sql.DB
}

// Reserve sets items aside.
func (s stock) Reserve(ctx context.Context, r *Reservation) (*emptypb.Empty, error) {
	return s.move(ctx, r, `UPDATE stock SET free = free - $1, reserved = reserved + $1 WHERE item = $2 AND free >= $1`, "sold out")
}

// Cancel puts reserved items back.
func (s stock) Cancel(ctx context.Context, r *Reservation) (*emptypb.Empty, error) {
	return s.move(ctx, r, `UPDATE stock SET reserved = reserved - $1, free = free + $1 WHERE item = $2 AND reserved >= $1`, "")
}

// Confirm sells reserved items.
func (s stock) Confirm(ctx context.Context, r *Reservation) (*emptypb.Empty, error) {
	return s.move(ctx, r, `UPDATE stock SET reserved = reserved - $1, sold = sold + $1 WHERE item = $2 AND reserved >= $1`, "")
}

// move runs an update. If that matches no row, the call gets the refusal, or fails if refusal is empty.
func (s stock) move(ctx context.Context, r *Reservation, update, refusal string) (*emptypb.Empty, error) {
	response := &emptypb.Empty{}
	return response, once(ctx, s.db, response, func(tx *sql.Tx) (string, error) {
		err := tx.QueryRowContext(ctx, update+" RETURNING 1", r.GetCount(), r.GetItem()).Scan(new(int))
		if errors.Is(err, sql.ErrNoRows) && refusal != "" {
			return refusal, nil
		}
		return "", err
	})
}
