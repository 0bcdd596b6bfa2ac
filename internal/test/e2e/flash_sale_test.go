//go:build deep

package e2e

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/http"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/assent-tx/assent"
	"github.com/assent-tx/assent/internal/test/support/mysqltest"
	"github.com/assent-tx/assent/internal/test/support/pgtest"
	"github.com/assent-tx/assent/internal/test/support/testkit"
)

const (
	saleItems   = 1000
	saleBuyers  = 20000
	salePrice   = 30
	saleFunds   = 100 // enough for a repeated debit to succeed and be noticed; every fifth buyer has nothing
	saleClients = 64
	saleTip     = 1_000_000 // what another program adds to the merchant's account 0; more than all purchases
)

// flashSale has its stock in PostgreSQL and its payments in MariaDB, each behind two agents with the guide's declared changes.
type flashSale struct {
	*cluster
	stock    *pgtest.Cluster
	payments *mysqltest.Server
	database string // of payments
	agents   []*child

	bought                         [saleBuyers + 1]bool // as reported to each buyer
	sold, unpaid, soldOut, retried atomic.Int64
	reads, readsInStock            atomic.Int64
}

// TestFlashSaleNeverOversellsDespiteCrashes sells one hot item while each server, agent and node is killed twice: once while stock remains, and
// once later. Nothing is oversold, no other program's write is lost, and no reader sees a reservation or half of a purchase.
func TestFlashSaleNeverOversellsDespiteCrashes(t *testing.T) {
	ctx, cancel := context.WithTimeout(t.Context(), 20*time.Minute)
	defer cancel()
	s := openFlashSale(ctx, t)
	began := time.Now()
	fail := func(err error) {
		if err != nil && ctx.Err() == nil {
			t.Error(err)
			cancel()
		}
	}
	readers, reading := s.newLoad(ctx)
	for range 2 {
		readers.all.Go(func() {
			for reading.Err() == nil {
				fail(s.read(ctx))
				time.Sleep(rand.N(time.Second)) // each read stops all purchases
			}
		})
	}
	payments := s.payments.Open(t, s.database)
	readers.all.Go(func() {
		for reading.Err() == nil {
			// A kill may hide the outcome, so the statement counts its own successes.
			_, _ = payments.ExecContext(ctx, "UPDATE account SET balance = balance + ?, tips = tips + 1 WHERE id = 0", saleTip)
			time.Sleep(rand.N(50 * time.Millisecond))
		}
	})

	// The kills follow the number of admitted buyers, not the time, so they meet open purchases on any machine.
	var buyers sync.WaitGroup
	t.Cleanup(buyers.Wait)
	admitted, slots := 0, make(chan struct{}, saleClients)
	admit := func(n int) {
		for range n {
			slots <- struct{}{}
			if ctx.Err() != nil {
				t.Fatalf("the sale stopped after %d buyers: %v", admitted, ctx.Err())
			}
			admitted++
			buyer := admitted
			buyers.Go(func() {
				fail(s.buy(ctx, buyer))
				<-slots
			})
		}
	}
	victims := s.victims(ctx)
	for _, until := range []int{saleItems * 6 / 5, saleBuyers} { // too few of the first can pay to exhaust the stock
		rand.Shuffle(len(victims), func(i, j int) { victims[i], victims[j] = victims[j], victims[i] })
		step := (until - admitted) / len(victims) / 2
		for _, v := range victims {
			admit(step)
			t.Logf("%s kill %s: %d buyers, %d sold", time.Now().Format("15:04:05.000"), v.name, admitted, s.sold.Load())
			v.kill()
			if v.redundant {
				admit(step)
			}
			fail(v.restart())
			if !v.redundant {
				admit(step)
			}
			fail(s.read(ctx))
		}
	}
	admit(saleBuyers - admitted)
	buyers.Wait()
	readers.stop()
	t.Logf("in %v: %d sold, %d payments refused, %d sold out, %d other aborts retried; %d reads, %d of them while stock remained",
		time.Since(began).Round(time.Second), s.sold.Load(), s.unpaid.Load(), s.soldOut.Load(), s.retried.Load(), s.reads.Load(), s.readsInStock.Load())
	if s.quiet(ctx) {
		s.audit(ctx)
	}
}

func openFlashSale(ctx context.Context, t *testing.T) *flashSale {
	t.Helper()
	s := &flashSale{cluster: newCluster(t, 3), stock: pgtest.Start(t, "max_prepared_transactions = 0"), payments: mysqltest.Start(t, mysqltest.Options{})}
	s.start(ctx)
	schema, operations := reservationRecipe(t, "item")
	expectRows(ctx, t, s.stock, "postgres", fmt.Sprintf("%sINSERT INTO item VALUES (1, %d)", schema, saleItems), "")
	accounts := make([]string, saleBuyers+1)
	for id := range accounts {
		accounts[id] = fmt.Sprintf("(%d, %d, 0)", id, min(id%5, 1)*saleFunds)
	}
	schema, salePayments := reservationRecipe(t, "account")
	s.database = s.payments.Database(t, schema, "ALTER TABLE account ADD tips int NOT NULL", "INSERT INTO account VALUES "+strings.Join(accounts, ","))
	for range 2 {
		s.agents = append(s.agents,
			startDeclaredAgent(t, s.dir, "postgres", "stock", s.stock.DSN("postgres"), operations, s.balance),
			startDeclaredAgent(t, s.dir, "mysql", "payments", s.payments.DSN(s.database), salePayments, s.balance))
	}
	for i, agent := range s.agents {
		testkit.EventuallyContext(ctx, t, func() error {
			_, stored := definiteResponse(ctx, t, http.MethodGet, s.Nodes[0].URL+"/v1/services/"+[]string{"stock", "payments"}[i%2], "")
			if !strings.Contains(stored, agent.listens()) || !strings.Contains(stored, `"commute"`) || strings.Contains(stored, `"operations_pending":true`) {
				return fmt.Errorf("the agent at %s is not registered with commute: %s", agent.listens(), stored)
			}
			return nil
		})
	}
	return s
}

type saleVictim struct {
	name      string
	redundant bool // the sale must continue without it
	kill      func()
	restart   func() error
}

func (s *flashSale) victims(ctx context.Context) []saleVictim {
	list := []saleVictim{
		{"PostgreSQL", false, s.stock.Kill, s.stock.Restart},
		{"MariaDB", false, s.payments.Kill, func() error { return s.payments.Restart() }},
	}
	for _, n := range s.Nodes {
		list = append(list, saleVictim{n.Name, true, n.Kill, func() error { return n.Start(ctx, hashChecks) }})
	}
	for _, agent := range s.agents {
		kill := func() {
			s.expectAgentsAlive()
			agent.kill()
		}
		list = append(list, saleVictim{agent.args[1] + " agent " + agent.listens(), true, kill, func() error {
			agent.start(s.t, s.binary)
			testkit.EventuallyContext(ctx, s.t, func() error { // any response shows that it has started
				s.expectAgentsAlive()
				_, _, err := testkit.Request{URL: "http://" + agent.listens()}.Do(ctx)
				return err
			})
			return nil
		}})
	}
	return list
}

func (s *flashSale) expectAgentsAlive() {
	s.t.Helper()
	if i := slices.IndexFunc(s.agents, (*child).died); i >= 0 {
		s.t.Fatalf("the agent at %s exited by itself", s.agents[i].listens())
	}
}

// buy repeats a purchase until it commits, or one of the recipes refuses it.
func (s *flashSale) buy(ctx context.Context, buyer int) error {
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	for node := buyer; ; s.retried.Add(1) {
		o, err := s.caller.submit(ctx, &node, assent.NewID(), []assent.Operation{
			declaredCall("stock", `{"op":"buy","item":1,"buyer":%d}`, buyer),
			declaredCall("payments", `{"op":"debit","account":%d,"amount":%d}`, buyer, salePrice),
			declaredCall("payments", `{"op":"credit","account":0,"amount":%d}`, salePrice),
		}, coveredTimeout)
		switch {
		case err != nil:
			return fmt.Errorf("buyer %d: %w", buyer, err)
		case strings.HasPrefix(o.State, "commit"):
			s.bought[buyer] = true
			s.sold.Add(1)
		case o.Abort.Code == "insufficient" && o.Abort.Service == "stock":
			s.soldOut.Add(1)
		case o.Abort.Code == "insufficient":
			if s.unpaid.Add(1); buyer%5 != 0 {
				return fmt.Errorf("buyer %d has funds, but the payment was refused", buyer)
			}
		default:
			time.Sleep(rand.N(200 * time.Millisecond))
			continue
		}
		return nil
	}
}

// read checks in one transaction that the merchant was paid for exactly the missing items.
func (s *flashSale) read(ctx context.Context) error {
	reported := int(s.sold.Load())
	done, err := s.client.Submit(ctx, assent.Submission{Operations: []assent.Operation{
		declaredCall("stock", `{"op":"stock","item":1}`), declaredCall("payments", `{"op":"balance","account":0}`),
	}})
	if errors.As(err, new(*assent.AbortedError)) || errors.As(err, new(*assent.UnknownOutcomeError)) {
		return nil
	}
	if err != nil {
		return err
	}
	if len(done.Branches[0].RawResults) == 0 || len(done.Branches[1].RawResults) == 0 { // a kill can lose results
		return nil
	}
	item, itemErr := recipeRowOf(done.Branches[0])
	merchant, merchantErr := recipeRowOf(done.Branches[1])
	if err := errors.Join(itemErr, merchantErr); err != nil {
		return err
	}
	sold := saleItems - item.Available
	if sold < reported || sold > saleItems || merchant.Balance%saleTip != sold*salePrice {
		return fmt.Errorf("after %d purchases, transaction %s read the item %+v and the merchant %+v", reported, done.ID, item, merchant)
	}
	if s.reads.Add(1); sold > 0 && sold < saleItems {
		s.readsInStock.Add(1)
	}
	return nil
}

// audit compares both databases with the outcomes that the buyers received.
func (s *flashSale) audit(ctx context.Context) {
	t := s.t
	s.expectAgentsAlive()
	if s.sold.Load() != saleItems || s.unpaid.Load() == 0 || s.readsInStock.Load() == 0 {
		t.Errorf("%d sold, %d payments refused, %d reads while stock remained; want %d, some and some", s.sold.Load(), s.unpaid.Load(), s.readsInStock.Load(), saleItems)
	}
	var owners []string
	balances := []string{fmt.Sprint("0:", saleItems*salePrice)}
	for buyer, bought := range &s.bought {
		if bought {
			owners, balances = append(owners, fmt.Sprint(buyer)), append(balances, fmt.Sprint(buyer, ":", saleFunds-salePrice))
		}
	}
	expectRows(ctx, t, s.stock, "postgres", "SELECT available FROM item", "0")
	expectRows(ctx, t, s.stock, "postgres", "SELECT buyer FROM sale ORDER BY buyer", strings.Join(owners, "\n"))
	changed := fmt.Sprintf("SELECT concat(id, ':', balance - tips * %d) FROM account WHERE balance <> least(mod(id, 5), 1) * %d ORDER BY id",
		saleTip, saleFunds)
	expectRows(ctx, t, s.payments, s.database, changed, strings.Join(balances, "\n"))
	expectRows(ctx, t, s.payments, s.database, "SELECT id FROM account WHERE tips > 0", "0")
	const open = "SELECT txn FROM assent_outcome WHERE state = 'prepared'"
	expectRows(ctx, t, s.stock, "postgres", open, "")
	expectRows(ctx, t, s.payments, s.database, open, "")
}
