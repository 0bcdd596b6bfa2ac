//go:build integration

package shop

import (
	"errors"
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
