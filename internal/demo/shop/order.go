package shop

import (
	"context"
	"fmt"
	"math/rand/v2"
	"strings"
	"time"

	"github.com/assent-tx/assent/internal/demo/ledger"
)

// openingBalance is each customer's balance in each database at the start. No run can spend it.
const openingBalance = 1_000_000_000

// Destination is the name of the topic, subject or exchange of the shop's events.
const Destination = "orders"

// eventTypes are the events of every order, in the order of their publication.
var eventTypes = []string{"placed", "paid"}

// Order is one transaction.
type Order struct {
	Customer int // from 0
	Price    int64
	// Refuser is the service that must refuse the order, or "". A database is asked for more than the balance, and
	// the payment provider gets a card that it declines.
	Refuser string
	// PayFirst charges the card before the databases vote, so that their refusal needs a refund.
	PayFirst bool
	// Split publishes each event in its own operation, instead of all in one.
	Split bool

	Outcome Outcome
}

// Outcome is what the coordinator reported to an order's client.
type Outcome int

// The outcomes.
const (
	Unknown Outcome = iota // it expired before the client learned it
	Committed
	Aborted
)

// Event is the body of a message.
type Event struct {
	Order    string `json:"order"` // the transaction's ID
	Customer int    `json:"customer"`
	Type     string `json:"type"`
}

// NewLoad returns clients that place random orders, of which one in five is refused. Pass it to Run.
func (s *Shop) NewLoad(clients int) *ledger.Load {
	var refusers []string
	for _, p := range s.Parts {
		if !p.IsBroker() {
			refusers = append(refusers, p.Service)
		}
	}
	if s.Payment {
		refusers = append(refusers, paymentService)
	}
	urls := s.Cluster.URLs()
	return &ledger.Load{Coordinator: urls[0], Others: urls[1:], Clients: clients, Operations: func(id string) []any {
		o := Order{
			Customer: rand.IntN(s.Customers),
			Price:    1 + rand.Int64N(100),
			PayFirst: s.Payment && rand.IntN(3) == 0,
			Split:    rand.IntN(3) == 0,
		}
		if rand.IntN(5) == 0 {
			o.Refuser = refusers[rand.IntN(len(refusers))]
		}
		s.mu.Lock()
		s.orders[id] = o
		s.mu.Unlock()
		return s.operations(id, o)
	}}
}

// Run runs a load, and records the outcomes for the audit. Once ctx is done, orders in flight have up to finish
// to reach their outcome.
func (s *Shop) Run(ctx context.Context, load *ledger.Load, finish time.Duration) error {
	err := load.Run(ctx, finish)
	s.mu.Lock()
	defer s.mu.Unlock()
	for id, state := range load.Told() {
		o := s.orders[id]
		o.Outcome = Aborted
		if strings.HasPrefix(state, "commit") {
			o.Outcome = Committed
		}
		s.orders[id] = o
	}
	return err
}

func (s *Shop) operations(id string, o Order) (operations []any) {
	if s.Payment {
		charge := map[string]any{
			"service": paymentService,
			"action":  "charge",
			"name":    "charge",
			"payload": card{Declined: o.Refuser == paymentService},
		}
		if o.PayFirst {
			charge["after"] = []string{}
		}
		operations = append(operations, charge)
	}
	for _, p := range s.Parts {
		switch c := p.client.(type) {
		case database:
			change := p.change(o)
			if o.Refuser == p.Service {
				change = -2 * openingBalance
			}
			operation := map[string]any{
				"service": p.Service,
				"payload": c.payload(id, o.Customer, change),
				"locks":   []any{map[string]any{"key": customerKey(o.Customer)}},
			}
			if s.Declared && p.Kind == PostgreSQL {
				op := []string{"order", "reserve_order"}[o.Price%2]
				operation = map[string]any{
					"service": p.Service, "payload": map[string]any{"op": op, "id": id, "customer": o.Customer, "change": change},
				}
			}
			if o.PayFirst {
				operation["after"] = []string{"charge"}
			}
			operations = append(operations, operation)
		case broker:
			var events []Event
			for i, name := range eventTypes {
				events = append(events, Event{id, o.Customer, name})
				if o.Split || i == len(eventTypes)-1 {
					operations, events = append(operations, p.Publish(Destination, events...)), nil
				}
			}
		}
	}
	return operations
}

// Publish returns the operation that publishes one customer's events in order. The part must be a broker.
func (p *Part) Publish(destination string, events ...Event) map[string]any {
	var messages []any
	for _, e := range events {
		message := p.client.(broker).address(destination, e.Customer)
		message["value"] = e
		messages = append(messages, message)
	}
	return map[string]any{
		"service": p.Service,
		"action":  "publish",
		"order":   customerKey(events[0].Customer),
		"payload": map[string]any{"messages": messages},
	}
}

func customerKey(customer int) string { return fmt.Sprint("customer/", customer) }
