package main

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"strings"
	"sync"

	"github.com/assent-tx/assent"
	"github.com/assent-tx/assent/participant"
)

// payment reserves an item, charges a card, and then reserves a delivery. The second order's card is
// declined. No delivery is available for the third order, so its charge is refunded.
func payment(ctx context.Context, s *env) error {
	stock, err := startSupply(ctx, s, "example-stock", 5)
	if err != nil {
		return err
	}
	if _, err := startSupply(ctx, s, "example-delivery", 1); err != nil {
		return err
	}
	cards := &provider{byKey: map[string]int{}}
	mux := http.NewServeMux()
	mux.HandleFunc("POST /charges", cards.charge)
	mux.HandleFunc("POST /refunds", cards.refund)
	url := s.serve(mux)
	err = s.register(ctx, "example-cards", participant.Registration{Actions: map[string]participant.ActionEndpoints{
		"charge": {Do: url + "/charges", Undo: url + "/refunds", Refused: []int{http.StatusPaymentRequired}},
	}})
	if err != nil {
		return err
	}
	for i, price := range []int{30, 900, 40} {
		_, err := s.client.Submit(ctx, assent.Submission{Completed: true, Operations: []assent.Operation{
			{Service: "example-stock", Payload: 1},
			{Service: "example-cards", Action: "charge", Payload: map[string]int{"amount": price}, Name: "paid"},
			{Service: "example-delivery", Payload: 1, After: []string{"paid"}},
		}})
		if err := s.report(fmt.Sprint("order ", i+1), err); err != nil {
			return err
		}
	}
	fmt.Fprintln(s.out, "cards:", cards.statement())
	return s.show(ctx, "stock", stock, supplyLeft)
}

// provider simulates a payment API. It uses no SDK, and only deduplicates requests by Idempotency-Key. A real
// provider would persist the keys.
type provider struct {
	mu      sync.Mutex
	charges []charge
	byKey   map[string]int // index in charges, by idempotency key
}

type charge struct {
	Amount int
	state  string
}

const cardLimit = 500

func (p *provider) charge(w http.ResponseWriter, r *http.Request) {
	c := charge{state: "charged"}
	if err := json.NewDecoder(r.Body).Decode(&c); err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}
	if c.Amount > cardLimit {
		http.Error(w, `{"message":"card declined"}`, http.StatusPaymentRequired)
		return
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	key := r.Header.Get("Idempotency-Key")
	if _, repeated := p.byKey[key]; !repeated {
		p.byKey[key] = len(p.charges)
		p.charges = append(p.charges, c)
	}
	fmt.Fprintf(w, `{"charge":%d}`, p.byKey[key])
}

// refund is the compensation of charge, and receives its response. It is idempotent.
func (p *provider) refund(w http.ResponseWriter, r *http.Request) {
	var undo struct{ Result struct{ Charge uint } }
	err := json.NewDecoder(r.Body).Decode(&undo)
	p.mu.Lock()
	defer p.mu.Unlock()
	if err != nil || undo.Result.Charge >= uint(len(p.charges)) {
		http.Error(w, "no such charge", http.StatusBadRequest)
		return
	}
	p.charges[undo.Result.Charge].state = "refunded"
}

func (p *provider) statement() string {
	p.mu.Lock()
	defer p.mu.Unlock()
	var lines []string
	for _, c := range p.charges {
		lines = append(lines, fmt.Sprint(c.Amount, " ", c.state))
	}
	return strings.Join(lines, ", ")
}
