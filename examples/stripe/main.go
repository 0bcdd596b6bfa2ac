// Command stripe is an adapter that makes a Stripe card payment an action: POST /charge is its do,
// and POST /refund is its undo (compensation). README.md explains how to register it.
//
//	STRIPE_API_KEY=... ADAPTER_TOKEN=... scripts/go.sh run ./examples/stripe
//
// The coordinator must send ADAPTER_TOKEN as a bearer token.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"net/http"
	"os"
	"time"
)

func main() {
	listen := flag.String("listen", "127.0.0.1:8090", "address to serve on")
	file := flag.String("db", "payments.db", "SQLite file that maps actions to payments; it must survive restarts")
	api := flag.String("stripe", "https://api.stripe.com", "base URL of the Stripe API")
	flag.Parse()
	if err := run(context.Background(), *listen, *file, *api); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

// run needs no graceful shutdown: the coordinator retries an interrupted call, which then resumes.
func run(ctx context.Context, listen, file, api string) error {
	key, token := os.Getenv("STRIPE_API_KEY"), os.Getenv("ADAPTER_TOKEN")
	if key == "" || token == "" {
		return errors.New("set STRIPE_API_KEY and ADAPTER_TOKEN")
	}
	payments, err := openStore(ctx, file)
	if err != nil {
		return err
	}
	defer payments.db.Close()
	a := &adapter{stripe: &stripe{url: api, key: key}, store: payments}
	server := &http.Server{Addr: listen, Handler: a.handler(token), ReadTimeout: 10 * time.Second}
	return server.ListenAndServe()
}
