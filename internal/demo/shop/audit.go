package shop

import (
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
)

// Snapshot is what the clients were told, and what each server holds.
type Snapshot struct {
	Orders  map[string]Order  // by transaction ID
	Books   []*Book           // at least one
	Charges map[string]Charge // by transaction ID; nil without a payment provider
	Stream  *Stream           // nil without a broker
}

// Book is the content of one database.
type Book struct {
	Kind     *Kind
	Accounts []Account // by customer
	Pending  []string  // prepared branches and reserved keys
}

// Account is what a database holds for one customer.
type Account struct {
	Balance int64
	Orders  []string // transaction IDs, in the order in which the database applied them
}

// Stream is what a consumer has received from the broker.
type Stream struct {
	Kind     *Kind
	Messages []Message
}

// Message is one delivery to a consumer.
type Message struct {
	ID, Token string // from the agent's headers
	Body      string // an Event
}

// Snapshot reads all servers. It is consistent only if no load is running and the shop has settled.
func (s *Shop) Snapshot(ctx context.Context) (*Snapshot, error) {
	s.mu.Lock()
	snapshot := &Snapshot{Orders: maps.Clone(s.orders)}
	s.mu.Unlock()
	if s.payment != nil {
		snapshot.Charges = s.payment.read()
	}
	for _, p := range s.Parts {
		switch c := p.client.(type) {
		case database:
			book, err := c.read(ctx, s.Customers)
			if err != nil {
				return nil, fmt.Errorf("read %s: %w", p.Server.Name, err)
			}
			book.Kind = p.Kind
			snapshot.Books = append(snapshot.Books, book)
		case broker:
			messages, err := c.consume(ctx)
			if err != nil {
				return nil, fmt.Errorf("consume from %s: %w", p.Server.Name, err)
			}
			snapshot.Stream = &Stream{p.Kind, slices.Concat(p.consumed, messages)}
		}
	}
	return snapshot, nil
}

// Report is the result of an audit.
type Report struct {
	Problems []string // empty if the audit passed

	Committed, Aborted int
	Failed             int // aborted orders that no service had to refuse
	Declined, Refunded int // payments
	Events, Repeats    int // first copies of messages, and further copies
}

// auditor holds the state of one audit.
type auditor struct {
	*Snapshot
	Report
	ids []string // of the orders, sorted
	// committed is true for the orders that must have taken effect. The first database decides about those whose
	// clients never learned the outcome.
	committed map[string]bool
}

// Audit checks that each order took effect exactly once everywhere or nowhere, as reported to its client, that all
// databases and the consumer saw each customer's orders in the same order, and that nothing is left prepared.
func (s *Snapshot) Audit() Report {
	a := &auditor{Snapshot: s, ids: slices.Sorted(maps.Keys(s.Orders)), committed: map[string]bool{}}
	a.outcomes()
	for _, book := range s.Books {
		a.book(book)
	}
	if s.Charges != nil {
		a.charges()
	}
	if s.Stream != nil {
		a.stream()
	}
	return a.Report
}

func (a *auditor) problem(format string, args ...any) {
	a.Problems = append(a.Problems, fmt.Sprintf(format, args...))
}

func (a *auditor) outcomes() {
	for _, id := range a.ids {
		o := a.Orders[id]
		a.committed[id] = o.Outcome == Committed || o.Outcome == Unknown && slices.Contains(a.Books[0].Accounts[o.Customer].Orders, id)
		switch {
		case a.committed[id] && o.Refuser != "":
			a.problem("order %s committed, although %s had to refuse it", id, o.Refuser)
		case a.committed[id]:
			a.Committed++
		case o.Refuser == "":
			a.Failed++
			fallthrough
		default:
			a.Aborted++
		}
	}
}

// belongs reports whether a server may have an effect of an order under a customer, and records a problem if not.
func (a *auditor) belongs(server *Kind, id string, customer int) bool {
	switch o, ok := a.Orders[id]; {
	case !ok || o.Customer != customer:
		a.problem("%s has order %s, which customer %d never placed", server.Name, id, customer)
	case !a.committed[id]:
		a.problem("%s has order %s, which aborted", server.Name, id)
	default:
		return true
	}
	return false
}

func (a *auditor) book(b *Book) {
	name := b.Kind.Name
	for _, pending := range b.Pending {
		a.problem("%s still has a prepared branch or a reserved key: %q", name, pending)
	}
	applied := map[string]bool{}
	for customer, account := range b.Accounts {
		balance := int64(openingBalance)
		for _, id := range account.Orders {
			if a.belongs(b.Kind, id, customer) && applied[id] {
				a.problem("%s has order %s twice", name, id)
			}
			applied[id] = true
			balance += b.Kind.change(a.Orders[id])
		}
		if account.Balance != balance {
			a.problem("%s has the balance %d for customer %d, but the orders add up to %d", name, account.Balance, customer, balance)
		}
		if early, late, found := overtaking(account.Orders, a.Books[0].Accounts[customer].Orders); found {
			a.problem("%s has order %s before %s, but %s has them the other way around", name, early, late, a.Books[0].Kind.Name)
		}
	}
	for _, id := range a.ids {
		if a.committed[id] && !applied[id] {
			a.problem("%s lacks order %s, which committed", name, id)
		}
	}
}

// overtaking finds two elements that got has in the opposite order of want. It ignores repeats, and elements that
// only one list has.
func overtaking[T comparable](got, want []T) (early, late T, found bool) {
	position := map[T]int{}
	for i, element := range slices.Backward(want) {
		position[element] = i
	}
	previous := -1
	for _, element := range got {
		i, ok := position[element]
		if !ok {
			continue
		}
		if i < previous {
			return want[previous], element, true
		}
		previous = i
		delete(position, element)
	}
	return early, late, false
}

func (a *auditor) charges() {
	for _, id := range a.ids {
		switch charge := a.Charges[id]; {
		case a.committed[id] && charge != Charged:
			a.problem("order %s committed, but is not paid", id)
		case !a.committed[id] && charge == Charged:
			a.problem("order %s aborted, but its card stays charged", id)
		case charge == Declined:
			a.Declined++
		case charge == Refunded:
			a.Refunded++
		}
	}
}

func (a *auditor) stream() {
	kind, reference := a.Stream.Kind, a.Books[0]
	first := map[Event]Message{}
	ids := map[string]bool{}
	received := make([][]Event, len(reference.Accounts)) // first copies, by customer
	for _, m := range a.Stream.Messages {
		var e Event
		if err := json.Unmarshal([]byte(m.Body), &e); err != nil || !slices.Contains(eventTypes, e.Type) {
			a.problem("%s has message %q, which is not an event: %q", kind.Name, m.ID, m.Body)
			continue
		}
		if !a.belongs(kind, e.Order, e.Customer) {
			continue
		}
		if original, repeated := first[e]; repeated {
			a.Repeats++
			if !kind.repeats {
				a.problem("%s has event %v twice", kind.Name, e)
			} else if m.ID != original.ID {
				a.problem("%s has event %v under two message IDs, %q and %q", kind.Name, e, original.ID, m.ID)
			} else if m.Token > original.Token {
				a.problem("%s has event %v again with the token %q, which is higher than %q", kind.Name, e, m.Token, original.Token)
			}
			continue
		}
		if m.ID == "" || ids[m.ID] {
			a.problem("%s has event %v without a message ID of its own: %q", kind.Name, e, m.ID)
		}
		if earlier := received[e.Customer]; len(earlier) > 0 {
			if last := earlier[len(earlier)-1]; last.Order != e.Order && first[last].Token >= m.Token {
				a.problem("%s has event %v with the token %q, which does not rise from %q", kind.Name, e, m.Token, first[last].Token)
			}
		}
		first[e], ids[m.ID], received[e.Customer] = m, true, append(received[e.Customer], e)
	}
	a.Events = len(first)

	for _, id := range a.ids {
		for _, name := range eventTypes {
			e := Event{id, a.Orders[id].Customer, name}
			if _, ok := first[e]; !ok && a.committed[id] {
				a.problem("%s lacks event %v, whose order committed", kind.Name, e)
			}
		}
	}
	for customer, account := range reference.Accounts {
		var want []Event
		for _, id := range account.Orders {
			for _, name := range eventTypes {
				want = append(want, Event{id, customer, name})
			}
		}
		if early, late, found := overtaking(received[customer], want); found {
			a.problem("%s has event %v before %v, against the commit order in %s", kind.Name, early, late, reference.Kind.Name)
		}
	}
}
