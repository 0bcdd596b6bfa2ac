package shop

import (
	"context"
	"database/sql"

	"gorm.io/gorm"

	"github.com/assent-tx/assent"
)

// CommitOrder is like PlaceOrder, with a local commit. It needs no prepared transactions. Create the client with FailFast.
func CommitOrder(ctx context.Context, client *assent.Client, db *gorm.DB, order Order) error {
	return Atomic(ctx, client, db, "order/"+order.ID, func(tx *gorm.DB) error { return addOrder(tx, order) })
}

// addOrder could also run in a hook, or in a nested tx.Transaction, whose rollback would drop the debit.
func addOrder(tx *gorm.DB, order Order) error {
	if err := tx.Create(&order).Error; err != nil {
		return err
	}
	debit := assent.Operation{Service: "bank", Payload: map[string]any{"op": "debit", "account": 1, "amount": order.Price}}
	return assent.Add(tx.Statement.Context, debit)
}

// Atomic takes the place of db.Transaction, which would commit a second time.
func Atomic(ctx context.Context, client *assent.Client, db *gorm.DB, key string, f func(tx *gorm.DB) error) error {
	tx := db.WithContext(ctx).Begin()
	if tx.Error != nil {
		return tx.Error
	}
	err := client.RunLocal(ctx, assent.Local("shop-db", sqlTx(tx)), assent.Submission{IdempotencyKey: &key},
		func(ctx context.Context) error { return f(tx.WithContext(ctx)) })
	return translate(db, err)
}

func sqlTx(tx *gorm.DB) *sql.Tx {
	if caching, ok := tx.Statement.ConnPool.(*gorm.PreparedStmtTX); ok { // with the option PrepareStmt
		return caching.Tx.(*sql.Tx)
	}
	return tx.Statement.ConnPool.(*sql.Tx)
}
