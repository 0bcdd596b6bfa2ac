// Package shop shows how to use GORM in a transaction. docs/guides/own-branches.md explains it.
package shop

import (
	"context"
	"database/sql"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/stdlib"
	"gorm.io/driver/postgres"
	"gorm.io/gorm"

	"github.com/assent-tx/assent"
)

// Order is a row of the shop's database.
type Order struct {
	ID    string
	Price int
}

// Open opens the shop's database with a pool whose branches can take steps at any time.
func Open(dsn string, options ...gorm.Option) (*gorm.DB, error) {
	config, err := pgx.ParseConfig(dsn)
	if err != nil {
		return nil, err
	}
	pool := sql.OpenDB(assent.Connector(stdlib.GetConnector(*config)))
	return gorm.Open(postgres.New(postgres.Config{Conn: pool}), options...)
}

// PlaceOrder stores the order and debits its price, or does neither.
func PlaceOrder(ctx context.Context, client *assent.Client, db *gorm.DB, order Order) error {
	pool, err := db.DB()
	if err != nil {
		return err
	}
	shop := assent.OwnDatabase{Service: "shop-db", DB: pool}
	err = client.Run(ctx, func(ctx context.Context, tx *assent.Tx) error {
		return tx.Own(ctx, shop, func(ctx context.Context, local *sql.Tx) error {
			if err := inBranch(ctx, db, local).Create(&order).Error; err != nil {
				return err
			}
			return tx.Defer(ctx, "bank", map[string]any{"op": "debit", "account": 1, "amount": order.Price})
		}, assent.Exclusive("orders/"+order.ID))
	})
	return translate(db, err)
}

func inBranch(ctx context.Context, db *gorm.DB, local *sql.Tx) *gorm.DB {
	branch := db.WithContext(ctx) // copies the Statement, so db is unchanged
	branch.Statement.ConnPool = local
	return branch
}
