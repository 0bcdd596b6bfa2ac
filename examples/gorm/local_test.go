//go:build integration

package shop

import (
	"errors"
	"fmt"
	"slices"
	"testing"

	"gorm.io/gorm"

	"github.com/assent-tx/assent"
	"github.com/assent-tx/assent/assenttest"
	"github.com/assent-tx/assent/internal/test/support/testkit"
)

func TestLocalCommitStoresOnlyPaidOrders(t *testing.T) {
	c, db := startShop(t)
	bank := c.Service("bank")
	testkit.NoError(t, CommitOrder(t.Context(), c.Client, db, Order{ID: "plain", Price: 30}))
	testkit.NoError(t, CommitOrder(t.Context(), c.Client, db.Session(&gorm.Session{PrepareStmt: true}), Order{ID: "prepared", Price: 30}))
	bank.Committed(2)

	bank.Answer(assenttest.No("insufficient funds"))
	if err := CommitOrder(t.Context(), c.Client, db, Order{ID: "unpaid", Price: 500}); !errors.As(err, new(*assent.AbortedError)) {
		t.Fatalf("got %v, want an abort", err)
	}

	var stored []string
	testkit.NoError(t, db.Model(&Order{}).Order("id").Pluck("id", &stored).Error)
	if !slices.Equal(stored, []string{"plain", "prepared"}) {
		t.Fatalf("the stored orders are %q, want only the paid ones", stored)
	}
}

func TestNestedTransactionThatFailsPaysNothing(t *testing.T) {
	_, db := startShop(t)
	r := assenttest.NewRecorder(t)
	testkit.NoError(t, Atomic(t.Context(), r.Client, db, "cart/1", func(tx *gorm.DB) error {
		soldOut := errors.New("sold out")
		err := tx.Transaction(func(tx *gorm.DB) error { return errors.Join(addOrder(tx, Order{ID: "undone", Price: 300}), soldOut) })
		if !errors.Is(err, soldOut) {
			return fmt.Errorf("the nested transaction returned %w", err)
		}
		return tx.Transaction(func(tx *gorm.DB) error { return addOrder(tx, Order{ID: "kept", Price: 1}) })
	}))

	var stored []string
	testkit.NoError(t, db.Model(&Order{}).Pluck("id", &stored).Error)
	paid := r.Submissions()[0].Operations
	if !slices.Equal(stored, []string{"kept"}) || len(paid) != 1 || fmt.Sprintf("%s", paid[0].Payload) != `{"account":1,"amount":1,"op":"debit"}` {
		t.Fatalf("the stored orders are %q, and the payments %+v; want only the kept one", stored, paid)
	}
}
