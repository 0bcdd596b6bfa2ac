package shop

import (
	"context"
	"database/sql"

	"gorm.io/gorm"

	"github.com/assent-tx/assent"
)

// CommitOrder is like PlaceOrder, with a local commit. It needs no prepared transactions.
func CommitOrder(ctx context.Context, client *assent.Client, db *gorm.DB, order Order) error {
	tx := db.WithContext(ctx).Begin()
	defer tx.Rollback()
	if err := tx.Create(&order).Error; err != nil { // also reports a failed Begin
		return err
	}
	_, err := client.Commit(ctx, assent.Local("shop-db", sqlTx(tx)), assent.Submission{Operations: []assent.Operation{
		{Service: "bank", Payload: map[string]any{"op": "debit", "account": 1, "amount": order.Price}},
	}})
	return err
}

func sqlTx(tx *gorm.DB) *sql.Tx {
	if caching, ok := tx.Statement.ConnPool.(*gorm.PreparedStmtTX); ok { // with the option PrepareStmt
		return caching.Tx.(*sql.Tx)
	}
	return tx.Statement.ConnPool.(*sql.Tx)
}
