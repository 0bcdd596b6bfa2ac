package main

import (
	"context"
	"database/sql"
	"time"

	"github.com/assent-tx/assent/participant"
)

// bill is the payload of the feature contracts.
type bill struct {
	Marker  string `json:"marker"`
	Amount  int64  `json:"amount"`
	Address *struct {
		City string `json:"city"`
	} `json:"address"`
	Lines []struct {
		SKU string `json:"sku"`
	} `json:"lines,omitzero"`
	Prices map[string]struct {
		Cents int64 `json:"cents"`
	} `json:"prices,omitzero"`
	Notes *struct {
		Text   string         `json:"text,omitzero"`
		Others map[string]any `json:",embed"`
	} `json:"notes"`
}

// marked is all that an undo needs of a bill.
type marked struct {
	Marker string `json:"marker"`
}

func addBill(ctx context.Context, tx *sql.Tx, b bill) (any, error) {
	_, err := tx.ExecContext(ctx, insertEffect, b.Marker, 1)
	return nil, err
}

func billOperation() participant.Operation {
	return participant.Operation{Locks: []participant.LockTemplate{{Key: "effects/{marker}"}}}.
		WithPrepare(func(ctx context.Context, tx *sql.Tx, _ participant.Request, b bill) (any, error) {
			return addBill(ctx, tx, b)
		})
}

func billAction() participant.Action {
	return participant.Action{Timeout: 7 * time.Second}.WithDo(addBill).
		WithValidate(func(context.Context, bill) error { return nil }).
		WithUndo(func(ctx context.Context, tx *sql.Tx, b marked, _ any) error {
			_, err := tx.ExecContext(ctx, insertEffect, b.Marker, -1)
			return err
		})
}

func payAction() participant.ExternalAction {
	return participant.ExternalAction{}.WithDo(pay).
		WithUndo(func(context.Context, participant.ExternalCall, marked, any) error { return nil })
}

func pay(_ context.Context, _ participant.ExternalCall, b bill) (marked, error) {
	switch {
	case b.Amount < 0:
		return marked{}, participant.Declined("card_declined", "the card was declined")
	case b.Amount == 0:
		return marked{}, participant.No("there is nothing to pay")
	}
	return marked{b.Marker}, nil
}
