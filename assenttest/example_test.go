package assenttest_test

import (
	"context"
	"errors"
	"testing"

	"github.com/assent-tx/assent"
	"github.com/assent-tx/assent/assenttest"
)

// order is the code under test: it takes a copy from the stock and the money from the bank,
// or neither.
func order(ctx context.Context, client *assent.Client, item string, price int) error {
	return client.Run(ctx, func(ctx context.Context, tx *assent.Tx) error {
		pay := assent.Operation{Service: "bank", Payload: map[string]any{"take": price}, Locks: []assent.Lock{assent.Exclusive("accounts/1")}}
		take := assent.Operation{Service: "stock", Payload: map[string]any{"item": item}, Locks: []assent.Lock{assent.Exclusive("items/" + item)}}
		_, err := tx.Do(ctx, assent.StepOperation{Operation: pay}, assent.StepOperation{Operation: take})
		return err
	})
}

func TestOrder(t *testing.T) {
	c := assenttest.Start(t)
	bank, stock := c.Service("bank"), c.Service("stock")

	if err := order(t.Context(), c.Client, "book", 30); err != nil {
		t.Fatal(err)
	}
	if paid := bank.Committed(1)[0].Payloads; len(paid) != 1 || string(paid[0]) != `{"take":30}` {
		t.Errorf("the bank was asked for %s", paid)
	}

	stock.Answer(assenttest.No("sold out"))
	var aborted *assent.AbortedError
	if err := order(t.Context(), c.Client, "book", 30); !errors.As(err, &aborted) || aborted.Service != "stock" || aborted.Message != "sold out" {
		t.Errorf("a book that is sold out: %v", err)
	}
	bank.RolledBack(1) // the money is back
}
