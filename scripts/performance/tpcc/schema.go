package main

import (
	"context"
	"fmt"
	"net/url"

	"github.com/jackc/pgx/v5"
)

// database is one of the two databases that every transaction uses.
type database int

const (
	ordersDB database = iota
	goodsDB
)

var databaseNames = [...]string{ordersDB: "orders", goodsDB: "goods"}

// databases has the URL of each database.
type databases [len(databaseNames)]string

type size struct {
	warehouses int
	customers  int // of each district; a multiple of namesakes
	items      int // at least maxLines
}

const (
	districts = 10 // of each warehouse
	namesakes = 3  // the customers of a district who share a name
)

// schemas has TPC-C's tables, with few of their columns. The arguments are the numbers of warehouses, districts, customers,
// items and names.
var schemas = [...]string{
	ordersDB: `
		CREATE TABLE warehouse (id int PRIMARY KEY, tax int, received bigint);
		CREATE TABLE district (warehouse int, id int, tax int, received bigint, last_order int, PRIMARY KEY (warehouse, id));
		CREATE TABLE orders (warehouse int, district int, id int, customer int, lines int, placed timestamptz DEFAULT now(),
			PRIMARY KEY (warehouse, district, id));
		CREATE INDEX ON orders (customer, warehouse, district, id);
		CREATE TABLE undelivered (warehouse int, district int, id int, PRIMARY KEY (warehouse, district, id));
		CREATE TABLE line (warehouse int, district int, order_id int, item int, quantity int, amount int,
			PRIMARY KEY (warehouse, district, order_id, item));
		CREATE TABLE payment (warehouse int, district int, customer int, amount int, balance bigint, paid timestamptz DEFAULT now());
		INSERT INTO warehouse SELECT n, 7, 0 FROM generate_series(1, %[1]d) n;
		INSERT INTO district SELECT id, n, 3, 0, 0 FROM warehouse, generate_series(1, %[2]d) n;
		ANALYZE warehouse, district`,
	goodsDB: `
		CREATE TABLE item (id int PRIMARY KEY, price int);
		CREATE TABLE stock (warehouse int, item int, on_hand int, sold int, PRIMARY KEY (warehouse, item));
		CREATE TABLE customer (warehouse int, district int, id int, name text, discount int, balance bigint, payments int,
			PRIMARY KEY (warehouse, district, id));
		CREATE INDEX ON customer (name, warehouse, district);
		INSERT INTO item SELECT n, 100 + mod(n * 37, 9900) FROM generate_series(1, %[4]d) n;
		INSERT INTO stock SELECT w, id, 100, 0 FROM generate_series(1, %[1]d) w, item;
		INSERT INTO customer SELECT w, d, n, 'name' || mod(n, %[5]d), mod(n, 30), 0, 0
			FROM generate_series(1, %[1]d) w, generate_series(1, %[2]d) d, generate_series(1, %[3]d) n;
		ANALYZE item, stock, customer`,
}

// price returns the price that the schema gives an item.
func price(item int) int { return 100 + item*37%9900 }

// createDatabases creates and fills a pair of databases, whose names begin with prefix.
func createDatabases(ctx context.Context, cfg config, prefix string) (created databases, err error) {
	address, err := url.Parse(cfg.dsn)
	if err != nil {
		return created, err
	}
	for db, schema := range schemas {
		name, size := prefix+"_"+databaseNames[db], cfg.size
		if err := execute(ctx, cfg.dsn, "CREATE DATABASE "+name); err != nil {
			return created, err
		}
		address.Path = "/" + name
		created[db] = address.String()
		schema = fmt.Sprintf(schema, size.warehouses, districts, size.customers, size.items, size.customers/namesakes)
		if err := execute(ctx, created[db], schema); err != nil {
			return created, err
		}
	}
	return created, nil
}

func execute(ctx context.Context, dsn, statements string) error {
	conn, err := pgx.Connect(ctx, dsn)
	if err != nil {
		return err
	}
	defer conn.Close(ctx)
	_, err = conn.Exec(ctx, statements)
	return err
}
