//go:build integration

package overload

import (
	"fmt"
	"math"
	"math/rand/v2"
	"strings"
	"time"

	"github.com/assent-tx/assent/internal/node/rm"
	"github.com/assent-tx/assent/internal/protocol/failure"
	"github.com/assent-tx/assent/internal/protocol/wire"
)

// This file draws the workloads and outages of TestOutageAgainstBaseline. All times are in seconds.

const (
	outageBegins   = 10.0
	defaultTimeout = 10.0
	// externalTimeout is what the SDKs register for an external action. It is added to the default timeout.
	externalTimeout = 35.0
	judgedSeconds   = 40.0
)

type scenario struct {
	text    string
	shards  uint32
	outage  float64 // its length
	timeout float64 // of the transactions that need the failed service
	memory  int64   // the node's budget, or 0
	// failover is when the shards change their leader, with or without the outage. 0 means never.
	failover float64
	streams  []stream
	// register adds the services, and returns the one that fails while sick reports true.
	register func(w *world, sick func() bool, delivered func(payload []byte)) *service
}

func (s *scenario) recovered() float64 { return outageBegins + s.outage + s.timeout }
func (s *scenario) end() float64       { return s.recovered() + judgedSeconds }

// stream is one kind of transaction.
type stream struct {
	name      string
	arrivals  []float64
	ops       operations
	decidedBy *wire.DecidedBy
	isolated  bool               // it needs no customer, key or destination that fails
	calls     bool               // it calls the failed service
	message   func(n int) string // if set, the payload that must be delivered
}

func drawScenario(seed uint64) *scenario {
	d := dice{rand.New(rand.NewPCG(seed, 1))}
	var s *scenario
	switch seed % 10 {
	case 0, 5:
		s = drawMessageOutage(d)
	case 6:
		s = drawOrders(d, pick(d.Rand, chargeFails, databaseFailsBeforeCharge))
	case 9:
		s = drawOrders(d, pick(d.Rand, voterOfLocalCommitFails, deciderFails))
	default:
		s = drawOrders(d, voterFails)
	}
	if d.IntN(3) == 0 {
		s.failover = outageBegins + d.Float64()*(s.recovered()-outageBegins)
		s.text += fmt.Sprintf("; failover at second %.0f", s.failover)
	}
	return s
}

type dice struct{ *rand.Rand }

// between draws evenly on a logarithmic scale.
func (d dice) between(low, high float64) float64 { return low * math.Pow(high/low, d.Float64()) }

func (d dice) steady(rate, from, to float64) (at []float64) {
	for t := from + d.ExpFloat64()/rate; t < to; t += d.ExpFloat64() / rate {
		at = append(at, t)
	}
	return at
}

func batches(size int, every, to float64) (at []float64) {
	for t := 0.0; t < to; t += every {
		for i := range size {
			at = append(at, t+float64(i)/1000)
		}
	}
	return at
}

func duration(seconds float64) time.Duration {
	return time.Duration(seconds * float64(time.Second)).Round(time.Microsecond)
}

// orderKind says how an order pays, and which of its services fails. Each order also prepares at "stock".
type orderKind string

const (
	voterFails                orderKind = "two-phase commits"
	chargeFails               orderKind = "sagas whose charge fails"
	databaseFailsBeforeCharge orderKind = "sagas whose database fails"
	voterOfLocalCommitFails   orderKind = "local commits whose voter fails"
	deciderFails              orderKind = "local commits whose check fails"
)

func drawOrders(d dice, kind orderKind) *scenario {
	s := &scenario{shards: pick[uint32](d.Rand, 1, 1, 2, 4, 16, 16), outage: 8 + 62*d.Float64(), timeout: defaultTimeout}
	// Rules change their behavior near the timeouts, so a third of the workloads is slow at both services.
	low, high := 0.001, 0.2
	if d.IntN(3) == 0 {
		low, high = 2.5, 8.5
	}
	stock, payments := d.between(low, high), d.between(low, high)
	attempt, slowest := time.Duration(0), max(stock, payments)
	if slowest > 5.5 || d.IntN(3) == 0 {
		attempt = 9 * time.Second
	}
	var card float64
	var decidedBy *wire.DecidedBy
	switch kind {
	case chargeFails, databaseFailsBeforeCharge:
		card = d.between(0.05, 30)
		slowest += card
		s.timeout += externalTimeout
	case voterOfLocalCommitFails, deciderFails:
		decidedBy = &wire.DecidedBy{Service: "shop", FailFast: d.IntN(2) == 0}
	case voterFails:
	}
	products := pick(d.Rand, 1, 1, 10, 1<<30)
	if slowest > 1 {
		products = 1 << 30
	}
	// A key is busy for at most a third of the time, so that the baseline commits nearly everything.
	capacity := float64(products) / (slowest + 0.01) / 3
	rate := min(d.between(0.5, 20), capacity, 40/slowest)
	arrivals, pattern := d.steady(rate, 0, s.end()), fmt.Sprintf("%.1f/s", rate)
	if d.IntN(5) < 2 {
		size, every := int(min(d.between(5, 40), 6*capacity)), d.between(6, 25)
		arrivals, pattern = batches(size, every, s.end()), fmt.Sprintf("%d every %.0f s", size, every)
	}
	manner, scope := pick(d.Rand, "hang", "hang", "get 502", "are refused"), pick(d.Rand, "all calls", "first phases", "one customer's calls")
	if manner == "are refused" || kind == deciderFails {
		scope = "all calls"
	}
	restocks := d.IntN(2) == 0
	s.text = fmt.Sprintf("%s: %s %s for %.0f s; %d shards; orders %s; %d products; restocks %v; "+
		"stock %.3f s, payments %.3f s, card %.3f s, attempt %v; %+v",
		kind, scope, manner, s.outage, s.shards, pattern, products, restocks, stock, payments, card, attempt, decidedBy)

	salt := d.Uint64()
	product := func(n int) wire.Operation { return op("stock", rand.New(rand.NewPCG(salt, uint64(n))).IntN(products)) }
	order := func(customer string, item wire.Operation, n int) []wire.Operation {
		ops := []wire.Operation{item, ordersOf(customer)(n)[1]}
		if card > 0 {
			ops = append(ops, wire.Operation{Service: "cards", Action: "charge", Payload: ops[1].Payload})
		}
		return ops
	}
	s.streams = []stream{
		{name: "orders", arrivals: arrivals, decidedBy: decidedBy, calls: true, ops: func(n int) []wire.Operation {
			return order("failed", product(n), n)
		}},
		{name: "strangers", arrivals: d.steady(0.5, 0, s.end()), isolated: true, ops: func(n int) []wire.Operation {
			return []wire.Operation{op("stock", fmt.Sprint("other", n))}
		}},
	}
	if restocks {
		s.streams = append(s.streams, stream{name: "restocks", arrivals: d.steady(min(1, capacity/2), 0, s.end()), ops: func(n int) []wire.Operation {
			return []wire.Operation{product(-n - 1)}
		}})
	}
	if scope == "one customer's calls" {
		s.streams = append(s.streams, stream{
			name: "customers", arrivals: d.steady(d.between(0.1, 2), 0, s.end()), decidedBy: decidedBy, isolated: true, calls: true,
			ops: func(n int) []wire.Operation { return order("healthy", op("stock", fmt.Sprint("healthy", n)), n) },
		})
	}
	s.register = func(w *world, sick func() bool, _ func([]byte)) *service {
		all := map[string]*service{
			"stock":    {work: duration(stock), timeout: attempt},
			"payments": {work: duration(payments), timeout: attempt},
			"cards":    {work: duration(card), actionTimeout: duration(externalTimeout)},
			"shop":     {work: ms, decides: true},
		}
		failed := all["payments"]
		switch kind {
		case chargeFails:
			failed = all["cards"]
		case deciderFails:
			failed = all["shop"]
		}
		failed.failWhile(sick, manner, scope)
		for _, name := range []string{"stock", "payments", "cards", "shop"} {
			w.register(name, all[name])
		}
		return failed
	}
	return s
}

// failWhile gives a service a fault, with the manner and scope that drawOrders names.
func (s *service) failWhile(sick func() bool, manner, scope string) {
	after := ms
	switch manner {
	case "hang":
		after = time.Hour
	case "are refused":
		s.failsWith = &rm.Result{Reason: "connection refused", Cause: failure.Silent, Undelivered: true}
	}
	f := failsAll(after)
	if scope == "one customer's calls" {
		f = servesHealthy(after)
	}
	s.fault = func(c *rm.Call) (time.Duration, bool) {
		took, fails := f(c)
		return took, fails && sick() && (scope != "first phases" || c.Phase == rm.Prepare || c.Phase == rm.Do)
	}
}

// drawMessageOutage draws orders with results and messages, and a receiver that fails for one destination or order key.
func drawMessageOutage(d dice) *scenario {
	s := &scenario{shards: pick[uint32](d.Rand, 1, 1, 2, 4, 16), outage: d.between(30, 80), timeout: defaultTimeout}
	backlog, result, keyed := d.between(300, 5000), pick(d.Rand, 2, 2000, 15_000), d.IntN(2) == 0
	if keyed { // without a key, there is no share of the memory to promise
		s.memory, backlog = pick[int64](d.Rand, 0, 16<<20, 16<<20), min(backlog, 1500)
	} else {
		result = 2
	}
	s.text = fmt.Sprintf("messages: one destination fails for %.0f s; %d shards; backlog %.0f; order keys %v; results %d bytes; budget %d MiB",
		s.outage, s.shards, backlog, keyed, result, s.memory>>20)
	send := func(payload, key string) wire.Operation {
		o := action("events", "publish")
		if o.Payload = []byte(payload); keyed {
			o.Order = key
		}
		return o
	}
	bill := func(n int) string { return fmt.Sprintf(`"billing %d"`, n) }
	audit := func(n int) wire.Operation { return send(fmt.Sprintf(`"audit %d"`, n), "audit") }
	s.streams = []stream{
		{name: "audits", arrivals: d.steady(backlog/15, outageBegins, outageBegins+15), ops: func(n int) []wire.Operation {
			return []wire.Operation{op("orders", n), audit(n)}
		}},
		{name: "bills", arrivals: d.steady(1, 0, s.end()), isolated: true, message: bill, ops: func(n int) []wire.Operation {
			if keyed {
				return []wire.Operation{op("orders", -n-1), send(bill(n), fmt.Sprint(n))}
			}
			return []wire.Operation{op("orders", -n-1), audit(-n - 1), send(bill(n), "")}
		}},
	}
	s.register = func(w *world, sick func() bool, delivered func([]byte)) *service {
		w.register("orders", &service{work: ms, result: []byte(`"` + strings.Repeat("x", result-2) + `"`)})
		return w.register("events", &service{work: ms, broker: "nats", fault: func(c *rm.Call) (time.Duration, bool) {
			if c.Phase != rm.Do {
				return 0, false
			}
			if sick() && strings.HasPrefix(string(c.Operations[0]), `"audit`) {
				return ms, true
			}
			delivered(c.Operations[0])
			return 0, false
		}})
	}
	return s
}
