//go:build integration

package shop

import (
	"errors"
	"slices"
	"testing"
	"time"

	"gorm.io/gorm"

	"github.com/assent-tx/assent"
	"github.com/assent-tx/assent/assenttest"
	"github.com/assent-tx/assent/internal/test/support/pgtest"
	"github.com/assent-tx/assent/internal/test/support/testkit"
)

func startShop(t *testing.T) (*assenttest.Coordinator, *gorm.DB) {
	dsn := pgtest.Start(t).DSN("postgres")
	db, err := Open(dsn)
	testkit.NoError(t, err)
	testkit.NoError(t, db.AutoMigrate(&Order{}))
	c := assenttest.Start(t)
	c.StartAgent("shop-db", dsn)
	return c, db
}

func TestOnlyPaidOrdersAreStored(t *testing.T) {
	c, db := startShop(t)
	bank := c.Service("bank")
	testkit.NoError(t, PlaceOrder(t.Context(), c.Client, db, Order{ID: "paid", Price: 30}))
	bank.Committed(1)

	bank.Answer(assenttest.No("insufficient funds"))
	if err := PlaceOrder(t.Context(), c.Client, db, Order{ID: "unpaid", Price: 500}); !errors.As(err, new(*assent.AbortedError)) {
		t.Fatalf("got %v, want an abort", err)
	}

	var stored []string
	for deadline := time.Now().Add(time.Minute); len(stored) == 0 && time.Now().Before(deadline); {
		testkit.NoError(t, db.Model(&Order{}).Pluck("id", &stored).Error) // db still works outside of branches
	}
	if !slices.Equal(stored, []string{"paid"}) {
		t.Fatalf("the stored orders are %q, want only the paid one", stored)
	}
}
