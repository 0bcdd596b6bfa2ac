//go:build integration

package e2e

import (
	"fmt"
	"os/exec"
	"slices"
	"strings"
	"testing"

	"github.com/assent-tx/assent/internal/demo/shop"
	"github.com/assent-tx/assent/internal/node/server/rest"
	"github.com/assent-tx/assent/internal/test/support/testkit"
)

// TestShopDatabases runs transactions over PostgreSQL, MariaDB and Redis, while connections are cut and agents,
// servers and the coordinator are killed around every step.
//
//tiers:matrix
func TestShopDatabases(t *testing.T) {
	t.Parallel()
	s := openShop(t, shop.Databases...)
	phases := []string{"prepare", "commit", "rollback"}
	redis := s.parts[2].balancer
	steps := [][]wireStep{
		{sqlStep("PREPARE TRANSACTION"), sqlStep("COMMIT PREPARED"), sqlStep("ROLLBACK PREPARED")},
		{sqlStep("XA END"), sqlStep("XA PREPARE"), sqlStep("XA COMMIT"), sqlStep("XA ROLLBACK")},
		{{"prepare", redis.during("prepare")}, {"commit", redis.during("commit")}, {"rollback", redis.during("rollback")}},
	}
	for range *rounds {
		s.underLoad(func() {
			for i, p := range s.parts {
				for step, at := range steps[i] {
					for fault, f := range []wireFault{cutConnection, killAgent, killServer} {
						for _, after := range testkit.Sample(step+fault, false, true) {
							s.inject(p, f, at, after, func() {})
							s.awaitCommits(3)
						}
					}
				}
				s.loseCalls(p, phases...)
			}
			s.killCoordinator([]string{"BEGIN", "COMMIT", "ABORT", "ACK"}, phases)
		})
		s.audit()
	}
	for range *rounds {
		s.underLoad(func() {
			for _, p := range s.parts {
				s.twoAgents(p, func() { s.awaitCommits(10) }, phases...)
			}
		})
		if r := s.audit(); r.Aborted == r.Failed {
			t.Errorf("no order was refused: %+v", r)
		}
	}

	// The audit must see a transaction that is still prepared in the real servers, and then half committed.
	s.begin("withhold the commits")
	for _, p := range s.parts {
		p.balancer.setFilter(func(c *agentCall) bool { return c.phase != "commit" })
	}
	for before := s.report().Committed; s.report().Committed == before; {
		s.placeOrders(1, func(map[string]any) {})
	}
	s.expectProblems("postgres still has a prepared", "mysql still has a prepared", "redis still has a prepared", "postgres lacks order")
	s.parts[0].balancer.setFilter(nil)
	s.await("the commit in PostgreSQL", func() bool {
		return !slices.ContainsFunc(s.report().Problems, func(p string) bool { return strings.HasPrefix(p, "postgres") })
	})
	s.expectProblems("mysql lacks order", "redis lacks order")

	// The agents in the coordinator's process finish that transaction.
	s.embedAgents()
	s.underLoad(func() {
		s.awaitCommits(20)
		s.restartCoordinator()
		s.awaitCommits(20)
	})
	s.audit()
	s.oneCurl()
}

// oneCurl moves money from PostgreSQL to MySQL and takes a coupon out of Redis, with one request. The same
// request then finds no coupon, and changes nothing.
func (s *testShop) oneCurl() {
	s.t.Helper()
	s.begin("one curl")
	const request = `{"wait":"completed","operations":[
	  {"service":"wallets","payload":{"statements":[{"sql":"UPDATE shop.account SET balance = balance - $1 WHERE customer = $2","args":[30,1],"expect":{"rows":1}}]}},
	  {"service":"sales","payload":{"statements":[{"sql":"UPDATE account SET balance = balance + ? WHERE customer = ?","args":[30,1],"expect":{"rows":1}}]}},
	  {"service":"coupons","payload":{"commands":[{"op":"delete","key":"coupon:X7","expect":"unused"}]}}]}`
	curl := func(request string) (t rest.Transaction) {
		out, err := exec.CommandContext(s.t.Context(), "curl", "-sS", "--noproxy", "*", "-H", "Content-Type: application/json", "-d", request, s.Cluster.Nodes[0].URL+"/v1/transactions").Output()
		s.ok(err)
		if s.ok(rest.DecodeResponse(out, &t)); t.State == "" {
			s.t.Fatalf("curl: %s", out)
		}
		return t
	}
	balances := func() [2]int64 {
		snapshot, err := s.Snapshot(s.t.Context())
		s.ok(err)
		return [2]int64{snapshot.Books[0].Accounts[1].Balance, snapshot.Books[1].Accounts[1].Balance}
	}
	want := balances()
	want[0], want[1] = want[0]-30, want[1]+30
	curl(`{"wait":"completed","operations":[{"service":"coupons","payload":{"commands":[{"op":"set","key":"coupon:X7","value":"unused"}]}}]}`)
	if t := curl(request); t.State != "committed" || balances() != want {
		s.t.Errorf("with the coupon: %s, %+v; balances %v, want %v", t.State, t.Abort, balances(), want)
	}
	if t := curl(request); t.State != "aborted" || t.Abort.Service != "coupons" || balances() != want {
		s.t.Errorf("without the coupon: %s, %+v; balances %v, want %v", t.State, t.Abort, balances(), want)
	}
	// That money moved without an order, which the audit must notice.
	s.expectProblems(fmt.Sprint("postgres has the balance ", want[0]), fmt.Sprint("mysql has the balance ", want[1]))
}
