//go:build integration

package e2e

import (
	"encoding/binary"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/assent-tx/assent/internal/demo/shop"
	"github.com/assent-tx/assent/internal/node/server/rest"
	"github.com/assent-tx/assent/internal/test/support/testkit"
	"github.com/assent-tx/assent/participant"
)

// TestShopBrokers runs transactions that write to PostgreSQL and publish with order keys, while connections are
// cut and agents, the broker and the coordinator are killed around every step.
//
//tiers:matrix
func TestShopBrokers(t *testing.T) {
	t.Parallel()
	build(t)
	var all sync.WaitGroup // they mostly wait for restarts: t.Parallel would run only one for each core
	for _, kind := range shop.Brokers {
		all.Go(func() { t.Run(kind.Name, func(t *testing.T) { testBroker(t, kind) }) })
		if *killSlowServers {
			all.Wait() // the load of several shops can starve a restarting RabbitMQ for minutes
		}
	}
	all.Wait()
}

// publishingSteps returns the requests with which an agent publishes.
func publishingSteps(p *proxiedPart) []wireStep {
	if p.Kind != shop.Kafka {
		return []wireStep{{"publish", p.balancer.during("do")}}
	}
	request := func(key kmsg.Key) wireStep {
		return wireStep{key.Name(), func(b []byte) bool { return len(b) >= 6 && kmsg.Key(binary.BigEndian.Uint16(b[4:])) == key }}
	}
	return []wireStep{request(kmsg.Produce), request(kmsg.EndTxn)}
}

// publishUnderFaults audits the shop after faults of the broker, its agents and the coordinator.
func (s *testShop) publishUnderFaults(p *proxiedPart) {
	steps := publishingSteps(p)
	progress := func() { s.awaitMore("events", &p.balancer.published, 10) }
	allKills := p.Kind == shop.NATS || *killSlowServers

	for range *rounds {
		s.underLoad(func() {
			for i, at := range steps {
				for _, after := range testkit.Sample(i, false, true) {
					s.inject(p, cutConnection, at, after, func() {})
					progress()
				}
				// Orders commit while the agent or the broker is down, which queues several for each key.
				for _, after := range testkit.Sample(i+1, false, true) {
					s.inject(p, killAgent, at, after, func() { s.awaitCommits(10) })
					progress()
				}
				for _, after := range []bool{false, true} {
					if allKills || after && i == len(steps)-1 {
						s.inject(p, killServer, at, after, func() { s.awaitCommits(30) })
						progress()
					}
				}
			}
			s.loseCalls(p, "validate", "do")
		})
		if r := s.audit(); r.Failed > 0 || r.Aborted == 0 {
			s.t.Fatalf("want refused orders, and no other aborts while only the broker and its agent fail: %+v", r)
		}
	}
	for range *rounds {
		s.underLoad(func() {
			s.twoAgents(p, progress, "do")
			for _, at := range steps {
				s.begin("%s: delay a %s until the other agent has taken over", p.Server.Name, at.name)
				trap := p.wire.arm(false, at.match)
				s.await("the step", isClosed(trap.sprung))
				p.balancer.switchAgent(true)
				progress()
				trap.release <- true
				progress()
			}
			records := []string{"DEQUEUE"} // the others do not depend on the broker
			if allKills {
				records = []string{"BEGIN", "RESERVE", "TICKET", "COMMIT", "ABORT", "ACTED", "DEQUEUE"}
			}
			s.killCoordinator(records, []string{"validate", "do"})
		})
		s.audit()
	}
}

func testBroker(t *testing.T, kind *shop.Kind) {
	s := openShop(t, shop.PostgreSQL, kind)
	p := s.parts[1]
	s.publishUnderFaults(p)

	// The agent in the coordinator's process inherits a backlog, which the audit must report as lost until then.
	s.begin("withhold the events")
	p.balancer.setFilter(func(c *agentCall) bool { return c.phase != "do" })
	s.placeOrders(40, func(map[string]any) {})
	s.expectProblems(kind.Name + " lacks event")
	s.embedAgents()
	s.underLoad(func() { s.awaitCommits(20) })
	s.audit()
	s.misspeltDestination(p)

	// The audit must see in the real broker that events overtook each other.
	s.begin("publish without order keys")
	s.await("an event that is out of order", func() bool {
		s.placeOrders(16, func(operation map[string]any) {
			if delete(operation, "order"); operation["action"] != nil && strings.Contains(fmt.Sprint(operation["payload"]), "placed") {
				operation["delay"] = "500ms"
			}
		})
		s.ok(s.Settle(t.Context(), stepTimeout))
		return strings.Contains(fmt.Sprint(s.report().Problems), "against the commit order")
	})
}

// misspeltDestination checks that validation aborts a transaction before its payment is called.
func (s *testShop) misspeltDestination(p *proxiedPart) {
	s.t.Helper()
	s.begin("publish to a misspelt destination")
	var charged sync.Map // by transaction
	provider := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		charged.Store(r.Header.Get("Assent-Transaction"), true)
	}))
	defer provider.Close()
	s.ok(participant.Register(s.t.Context(), provider.Client(), s.Cluster.Nodes[0].URL, "cards", participant.Registration{
		Actions: map[string]participant.ActionEndpoints{"charge": {Do: provider.URL, Undo: provider.URL}},
	}))
	charge := map[string]any{"service": "cards", "action": "charge", "payload": 30}
	submit := func(operations ...any) (t rest.Transaction, called bool) {
		s.post("/v1/transactions", map[string]any{"operations": operations, "timeout": "2m"}, &t)
		_, called = charged.Load(t.ID)
		return t, called
	}
	if t, called := submit(charge); t.Abort != nil || !called {
		s.t.Fatalf("the payment alone: %+v, called: %t", t.Abort, called)
	}
	// A validation passes if it takes more than a second, as it may on a busy machine.
	for range 10 {
		t, called := submit(charge, p.Publish("odrers", shop.Event{Customer: s.Customers}))
		if t.Abort == nil {
			s.post("/v1/transactions/"+t.ID+"/branches/2:settle", rest.SettleBody{Outcome: "done", Reason: "misspelt", Force: true}, &t)
			continue
		}
		s.ok(s.Settle(s.t.Context(), stepTimeout))
		if _, calledLater := charged.Load(t.ID); called || calledLater || !strings.Contains(t.Abort.Message, "no_destination") || !strings.Contains(t.Abort.Message, "odrers") {
			s.t.Errorf("got %+v, payment called: %t; want an abort that names the destination, and no call", t.Abort, called || calledLater)
		}
		return
	}
	s.t.Error("every transaction with a misspelt destination committed")
}
