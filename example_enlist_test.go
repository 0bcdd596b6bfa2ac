package assent_test

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"time"

	"github.com/assent-tx/assent"
	"github.com/assent-tx/assent/participant"
)

// points is a service that takes part in the transactions of its callers, who know nothing
// of its keys: it credits a point for each order.
func points(client *assent.Client) http.Handler {
	credit := func(w http.ResponseWriter, r *http.Request) {
		transaction, ok := participant.TransactionFromContext(r.Context())
		if !ok {
			http.Error(w, "call this in a transaction", http.StatusBadRequest)
			return
		}
		// The key says what the call is for: the same order again is a repetition, another
		// order is another point.
		order := r.PathValue("order")
		_, err := client.Enlist(r.Context(), transaction, "points/"+order, assent.StepOperation{Operation: assent.Operation{
			Service: "bank-b", Payload: map[string]any{"transfer": transaction + "/" + order, "account": 2, "amount": 1}, Locks: []assent.Lock{assent.Exclusive("accounts/2")},
		}})
		if err != nil { // the caller must not commit without it
			http.Error(w, "no point was credited", http.StatusServiceUnavailable)
			return
		}
		_, _ = fmt.Fprintln(w, "one point more, if it commits")
	}
	mux := http.NewServeMux()
	mux.HandleFunc("POST /points/{order}", credit)
	return participant.Middleware{}.Handler(mux)
}

// A function that calls a service which takes part in its transaction: two orders, two
// points, or neither.
func ExampleClient_Enlist() {
	client, err := assent.New(assent.Config{})
	if err != nil {
		panic(err)
	}
	defer client.Close()
	service := httptest.NewServer(points(client))
	defer service.Close()
	caller := &http.Client{Transport: &participant.Transport{}} // sends the transaction's id to the service
	defer caller.CloseIdleConnections()
	ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
	defer cancel()
	err = client.Run(ctx, func(ctx context.Context, tx *assent.Tx) error {
		ctx, err := participant.ContextWithTransaction(ctx, tx.ID())
		if err != nil {
			return err
		}
		for _, order := range []string{"order-17", "order-18"} {
			req, err := http.NewRequestWithContext(ctx, http.MethodPost, service.URL+"/points/"+order, http.NoBody)
			if err != nil {
				return err
			}
			resp, err := caller.Do(req)
			if err != nil {
				return err
			}
			_ = resp.Body.Close()
			if resp.StatusCode != http.StatusOK {
				return errors.New(order + ": " + resp.Status)
			}
		}
		return nil
	})
	if err != nil {
		fmt.Println("no points:", err)
	}
}
