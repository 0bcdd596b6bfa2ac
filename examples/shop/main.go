// Command shop takes orders over HTTP. Its own COMMIT decides each order's payment, stock and receipt.
// run.sh starts it with everything that it needs. Start reading at order.go.
package main

import (
	"context"
	"database/sql"
	"errors"
	"flag"
	"fmt"
	"log/slog"
	"net/http"
	"os"
	"time"

	_ "github.com/jackc/pgx/v5/stdlib"

	"github.com/assent-tx/assent"
)

func main() {
	if err := run(); err != nil {
		slog.Error("the shop has stopped", "error", err)
		os.Exit(1)
	}
}

func run() error {
	listen := flag.String("listen", "127.0.0.1:8080", "address for customers")
	mailListen := flag.String("mail-listen", "127.0.0.1:8081", "private address for the coordinator's messages")
	flag.Parse()
	dsn := os.Getenv("SHOP_DSN")
	if dsn == "" {
		return errors.New("SHOP_DSN is not set; examples/shop/run.sh starts the shop with a temporary database")
	}
	db, err := sql.Open("pgx", dsn)
	if err != nil {
		return err
	}
	defer db.Close()
	db.SetMaxOpenConns(16) // a rush of orders must leave connections for the agents
	if err := checkTables(db); err != nil {
		return fmt.Errorf("check the database of SHOP_DSN: %w", err)
	}

	client, err := assent.New(assent.Config{FailFast: true}) // reads ASSENT_ENDPOINTS; an outage must not use up the pool
	if err != nil {
		return err
	}
	defer client.Close()

	s := &shop{db: db, client: client}
	m := &mailer{db: db}
	failed := make(chan error, 2)
	go func() { failed <- serve(*listen, "POST /orders", s.handleOrder) }()
	go func() { failed <- serve(*mailListen, "POST /receipts", m.handleReceipt) }()
	return <-failed
}

// checkTables finds a wrong database at startup. During an order, it would look like an outage.
func checkTables(db *sql.DB) error {
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	_, err := db.ExecContext(ctx, `SELECT 1 FROM product, orders, receipt LIMIT 0`)
	return err
}

func serve(address, route string, handler http.HandlerFunc) error {
	mux := http.NewServeMux()
	mux.Handle(route, http.MaxBytesHandler(handler, 4096))
	server := &http.Server{
		Addr:        address,
		Handler:     http.NewCrossOriginProtection().Handler(mux),
		ReadTimeout: time.Minute,
	}
	return server.ListenAndServe()
}
