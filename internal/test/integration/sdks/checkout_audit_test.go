package sdks

import (
	"fmt"
	"slices"
	"strings"
	"testing"
)

// sale is the payload of every handler of the checkout. Version 2 of a service adds Discount and Address.Zip.
type sale struct {
	Order   string `json:"order"`
	Card    string `json:"card"`
	Address struct {
		City string `json:"city"`
		Zip  string `json:"zip,omitempty"`
	} `json:"address"`
	Discount int `json:"discount,omitempty"`
}

// step is an operation of an order, as the programs of the clients receive it.
type step struct {
	Service string `json:"service"`
	Action  string `json:"action,omitempty"` // empty for the operation bill
	Payload struct {
		Op string `json:"op,omitempty"`
		sale
	} `json:"payload"`
}

// order is the body of POST /order, with what became of it.
type order struct {
	ID    string `json:"order"` // also the idempotency key
	Way   string `json:"way"`   // one of ways
	Steps []step `json:"operations"`

	client   string
	early    bool // it may have a field that no instance of its service knew yet
	reported report
	state    string // what the coordinator says about the idempotency key in the end
}

// ways are the ways to place an order. All except the first also store it in the shop's database.
var ways = []string{"submit", "commit", "reserve first"}

// report is a client's response to an order.
type report struct {
	Outcome outcome `json:"outcome"`
	Code    string  `json:"code"`
	Error   string  `json:"error"`
}

func (o *order) String() string {
	return fmt.Sprintf("order %s (%s, %s, card %q, reported as %+v)", o.ID, o.client, o.Way, o.Steps[0].Payload.Card, o.reported)
}

// effect is a row of a database, or a charge or refund of the provider. It has the sale as its handler decoded it.
type effect struct {
	service string
	kind    string // order, bill, ship, unship, charge, refund or receipt
	sale    sale
}

// undos names the effect of each action's undo.
var undos = map[string]string{"ship": "unship", "charge": "refund"}

// auditOrders returns every violation, once the coordinator has settled.
func auditOrders(orders []*order, effects []effect) (problems []string) {
	byOrder := map[string][]effect{}
	for _, e := range effects {
		byOrder[e.sale.Order] = append(byOrder[e.sale.Order], e)
	}
	for _, o := range orders {
		for _, problem := range o.audit(byOrder[o.ID]) {
			problems = append(problems, fmt.Sprint(o, ": ", problem))
		}
		delete(byOrder, o.ID)
	}
	for id := range byOrder {
		problems = append(problems, fmt.Sprintf("no client placed the order %q", id))
	}
	return problems
}

func (o *order) audit(effects []effect) (problems []string) {
	complain := func(format string, args ...any) { problems = append(problems, fmt.Sprintf(format, args...)) }
	isCommitted := o.state == "committed"
	switch {
	case !slices.Contains([]string{"committed", "aborted", "no_record"}, o.state):
		complain("its idempotency key is blocked: %s", o.state)
	case o.reported.Outcome != unknown && (o.reported.Outcome == committed) != isCommitted:
		complain("the outcome is false, because it is %s", o.state)
	case o.reported.Code == "UNKNOWN_FIELD" && !o.early:
		complain("it was refused although every service knew its fields")
	}

	// take removes the effects of one kind that belong to a step, and counts them.
	take := func(want effect) (n int) {
		effects = slices.DeleteFunc(effects, func(e effect) bool {
			if e.service != want.service || e.kind != want.kind || e.sale.Card != want.sale.Card {
				return false
			}
			// A message is delivered even if no instance knows its fields.
			if n++; e.sale != want.sale && (e.kind != "receipt" || !o.early) {
				complain("the %s at %s has lost a field: %+v instead of %+v", e.kind, e.service, e.sale, want.sale)
			}
			return true
		})
		return n
	}
	for _, want := range o.effects() {
		done, undone := take(want), take(effect{want.service, undos[want.kind], want.sale})
		if done > 1 || isCommitted && (done != 1 || undone != 0) || !isCommitted && done != undone {
			complain("it is %s, but the %s at %s was done %d times and undone %d times", o.state, want.kind, want.service, done, undone)
		}
	}
	for _, e := range effects {
		complain("nothing asked for the %s at %s", e.kind, e.service)
	}
	return problems
}

// effects returns the effects of the order if it commits.
func (o *order) effects() (list []effect) {
	for _, s := range o.Steps {
		list = append(list, effect{s.Service, s.Payload.Op + s.Action, s.Payload.sale})
	}
	if o.Way != "submit" {
		list = append(list, effect{"shop", "order", sale{Order: o.ID}})
	}
	return list
}

// newOrder returns an order that bills at the first service, ships at the next, and so on, with a charge for each card.
// It wraps around at the end of services.
func newOrder(id, client, way string, services []string, cards ...string) *order {
	o := &order{ID: id, Way: way, client: client}
	add := func(action, card string) {
		s := step{Service: services[len(o.Steps)%len(services)], Action: action}
		s.Payload.Order, s.Payload.Card, s.Payload.Address.City = id, card, "Oslo"
		o.Steps = append(o.Steps, s)
	}
	add("", cards[0])
	o.Steps[0].Payload.Op = "bill"
	add("ship", cards[0])
	for _, card := range cards {
		add("charge", card)
	}
	add("receipt", cards[0])
	return o
}

// newFields says which fields of version 2 a payload has.
type newFields struct{ discount, zip bool }

var bothFields = newFields{discount: true, zip: true}

func (s *step) add(f newFields) {
	if f.discount {
		s.Payload.Discount = 15
	}
	if f.zip {
		s.Payload.Address.Zip = "0150"
	}
}

// with adds the fields to all steps.
func (o *order) with(f newFields) *order {
	for i := range o.Steps {
		o.Steps[i].add(f)
	}
	return o
}

func TestOrderAuditFindsEachViolation(t *testing.T) {
	type books struct {
		paid, declined *order
		effects        []effect // bill, ship, charge, receipt and order of paid; then ship, unship, charge and refund of declined
	}
	without := func(i int) func(*books) { return func(b *books) { b.effects = slices.Delete(b.effects, i, i+1) } }
	for want, plant := range map[string]func(*books){
		"":                                func(*books) {},
		"bill at a has lost a field":      func(b *books) { b.effects[0].sale.Discount = 0 },
		"receipt at b has lost a field":   func(b *books) { b.effects[3].sale.Discount = 0 },
		"refund at a has lost a field":    func(b *books) { b.effects[8].sale.Address.Zip = "" },
		"receipt at b was done 0 times":   without(3),
		"order at shop was done 0 times":  without(4),
		"done 1 times and undone 0 times": without(8),
		"done 0 times and undone 1 times": without(5),
		"charge at a was done 2 times":    func(b *books) { b.effects = append(b.effects, b.effects[2]) },
		"done 1 times and undone 1 times": func(b *books) { b.effects = append(b.effects, effect{"a", "refund", b.effects[2].sale}) },
		"bill at a was done 1 times":      func(b *books) { b.effects = append(b.effects, b.declined.effects()[0]) },
		"nothing asked for the order":     func(b *books) { b.paid.Way = "submit" },
		"no client placed":                func(b *books) { b.effects = append(b.effects, effect{}) },
		"key is blocked":                  func(b *books) { b.declined.state = "hazard" },
		"false, because it is committed":  func(b *books) { b.paid.reported.Outcome = aborted },
		"false, because it is aborted":    func(b *books) { b.declined.reported.Outcome = committed },
		"although every service knew":     func(b *books) { b.declined.reported.Code = "UNKNOWN_FIELD" },
	} {
		b := books{
			paid:     newOrder("1", "go", "commit", []string{"a", "b"}, "good").with(bothFields),
			declined: newOrder("2", "go", "commit", []string{"a", "b"}, "good", "declined").with(bothFields),
		}
		b.paid.state, b.paid.reported.Outcome = "committed", committed
		b.declined.state, b.declined.reported.Outcome = "aborted", aborted
		b.effects = b.paid.effects()
		for _, e := range b.declined.effects()[1:3] {
			b.effects = append(b.effects, e, effect{e.service, undos[e.kind], e.sale})
		}
		plant(&b)
		problems := auditOrders([]*order{b.paid, b.declined}, b.effects)
		if (want == "") != (problems == nil) || !strings.Contains(strings.Join(problems, "\n"), want) {
			t.Errorf("want %q, but the audit found %q", want, problems)
		}
	}
}
