// Checkout serves the payment and stock services of docs/guides/grpc.md over gRPC. It does not import Assent: its only
// duty is to run each call once, which once.go does.
package main

import (
	"context"
	"database/sql"
	"flag"
	"fmt"
	"net"
	"os"

	"google.golang.org/grpc"
	_ "modernc.org/sqlite"
)

const schema = `
CREATE TABLE IF NOT EXISTS calls (key TEXT PRIMARY KEY, response BLOB, refusal TEXT NOT NULL DEFAULT '');
CREATE TABLE IF NOT EXISTS payments (id INTEGER PRIMARY KEY, order_id TEXT NOT NULL, cents INTEGER NOT NULL, note TEXT NOT NULL);
CREATE TABLE IF NOT EXISTS stock (item TEXT PRIMARY KEY, free INTEGER NOT NULL, reserved INTEGER NOT NULL, sold INTEGER NOT NULL);
INSERT INTO stock VALUES ('lamp', 3, 0, 0) ON CONFLICT DO NOTHING;`

func main() {
	file := flag.String("db", "checkout.db", "SQLite database")
	address := flag.String("listen", "127.0.0.1:50051", "address of the gRPC server")
	paid := flag.String("paid", "", "only print the cents that this `order` has paid, less its refunds")
	flag.Parse()
	if err := run(context.Background(), *file, *address, *paid); err != nil {
		fmt.Fprintln(os.Stderr, "checkout:", err)
		os.Exit(1)
	}
}

func run(ctx context.Context, file, address, paid string) error {
	db, err := sql.Open("sqlite", file+"?_pragma=busy_timeout(10000)&_pragma=journal_mode(WAL)&_pragma=synchronous(FULL)")
	if err != nil {
		return err
	}
	defer db.Close()
	db.SetMaxOpenConns(1) // SQLite has only one writer
	if paid != "" {
		return printPaid(ctx, db, paid)
	}
	if _, err := db.ExecContext(ctx, schema); err != nil {
		return err
	}
	listener, err := new(net.ListenConfig).Listen(ctx, "tcp", address)
	if err != nil {
		return err
	}
	server := grpc.NewServer()
	RegisterPaymentServer(server, payment{db: db})
	RegisterStockServer(server, stock{db: db})
	return server.Serve(listener)
}

func printPaid(ctx context.Context, db *sql.DB, order string) error {
	var cents int64
	err := db.QueryRowContext(ctx, `SELECT coalesce(sum(cents), 0) FROM payments WHERE order_id = $1`, order).Scan(&cents)
	if err == nil {
		fmt.Fprintln(os.Stdout, cents)
	}
	return err
}
