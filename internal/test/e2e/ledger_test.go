//go:build deep

package e2e

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/assent-tx/assent"
	"github.com/assent-tx/assent/internal/test/support/pgtest"
	"github.com/assent-tx/assent/internal/test/support/proxytest"
	"github.com/assent-tx/assent/internal/test/support/testkit"
)

const (
	ledgerFunds    = 100 // of each payer, which covers one transfer
	ledgerAmount   = 60
	ledgerAttempts = 4 // concurrent transfers of each payer
	ledgerPayers   = 8 // that pay at the same time
	payersPerFault = 30
)

// ledgerRun has the guide's ledger behind two agents and PgBouncer. The merchant has wallet 1. Each transfer also
// charges a fee at another service, so that it needs both phases.
type ledgerRun struct {
	*cluster
	server *pgtest.Cluster
	agents []*child

	mu        sync.Mutex
	committed []string // the ids of the transfers, as reported to their clients

	refused, declined, cuts atomic.Int64
}

// TestLedgerIsNeverOverdrawnDespiteFaults has each payer spend the same money several times at once, while connections
// break and processes are killed. Payers receive nothing, so an overdraft stays visible.
func TestLedgerIsNeverOverdrawnDespiteFaults(t *testing.T) {
	ctx, cancel := context.WithTimeout(t.Context(), 10*time.Minute)
	defer cancel()
	l := openLedger(ctx, t)
	var paying sync.WaitGroup
	t.Cleanup(paying.Wait)
	last, slots := 1, make(chan struct{}, ledgerPayers)
	admit := func() { // the faults follow the number of payers, not the time, so they meet open transfers on any machine
		for range payersPerFault {
			slots <- struct{}{}
			if t.Failed() {
				t.FailNow()
			}
			last++
			payer := last
			paying.Go(func() {
				l.spend(ctx, payer)
				<-slots
			})
		}
	}
	for range 2 {
		for _, agent := range l.agents {
			admit()
			if agent.died() {
				t.Fatalf("the agent at %s exited by itself", agent.listens())
			}
			agent.kill()
			admit()
			agent.start(t, l.binary)
			l.awaitHealthy(ctx, agent)
		}
		admit()
		l.server.Kill()
		if err := l.server.Restart(); err != nil {
			t.Fatal(err)
		}
		admit()
		l.Nodes[0].Kill()
		if err := l.Nodes[0].Start(ctx, hashChecks); err != nil {
			t.Fatal(err)
		}
	}
	paying.Wait()
	if l.quiet(ctx) {
		l.audit(ctx)
	}
}

func openLedger(ctx context.Context, t *testing.T) *ledgerRun {
	t.Helper()
	l := &ledgerRun{cluster: newCluster(t, 3), server: pgtest.Start(t, "max_prepared_transactions = 0")}
	l.start(ctx)
	schema, operations := reservationRecipe(t, "account")
	expectRows(ctx, t, l.server, "postgres", "CREATE DATABASE fees", "")
	expectRows(ctx, t, l.server, "fees", schema+"INSERT INTO account VALUES (1, 0)", "")
	fees := startDeclaredAgent(t, l.dir, "postgres", "fees", l.server.DSN("fees"), operations, l.balance)

	schema, operations = reservationRecipe(t, "wallet")
	expectRows(ctx, t, l.server, "postgres", schema+"INSERT INTO wallet SELECT generate_series(1, 1000)", "")
	bouncer := l.server.Bouncer(t, "pool_mode = transaction", "server_login_retry = 1")
	address := fmt.Sprint("127.0.0.1:", bouncer.Port)
	// Only connections that have done work break, because an agent exits if its startup fails.
	proxy := proxytest.Intercept(t, address, func(context.Context, io.Writer) proxytest.Filter {
		var working atomic.Bool
		return func(_ bool, chunk []byte) proxytest.Verdict {
			if bytes.Contains(chunk, []byte("SET CONSTRAINTS ALL DEFERRED")) {
				working.Store(true)
			}
			if working.Load() && rand.N(150) == 0 {
				l.cuts.Add(1)
				return proxytest.Cut
			}
			return proxytest.Forward
		}
	})
	dsn := strings.Replace(bouncer.DSN("postgres"), address, proxy.Address, 1)
	for range 2 {
		l.agents = append(l.agents, startDeclaredAgent(t, l.dir, "postgres", "ledger", dsn, operations, l.balance))
	}
	for _, agent := range append([]*child{fees}, l.agents...) {
		testkit.EventuallyContext(ctx, t, func() error {
			_, stored := definiteResponse(ctx, t, http.MethodGet, l.Nodes[0].URL+"/v1/services/"+agent.args[3], "")
			if !strings.Contains(stored, agent.listens()) || !strings.Contains(stored, `"commute"`) {
				return fmt.Errorf("the agent at %s is not registered with commute: %s", agent.listens(), stored)
			}
			return nil
		})
	}
	return l
}

func (l *ledgerRun) awaitHealthy(ctx context.Context, agent *child) {
	testkit.EventuallyContext(ctx, l.t, func() error {
		status, _, err := testkit.Request{URL: "http://" + agent.listens() + "/healthz"}.Do(ctx)
		if err == nil && status != http.StatusOK {
			return fmt.Errorf("the agent at %s responds with %d", agent.listens(), status)
		}
		return err
	})
}

// spend funds a wallet, and then submits all its transfers at once. The fee of the first is declined.
func (l *ledgerRun) spend(ctx context.Context, payer int) {
	l.submit(ctx, declaredCall("ledger", `{"op":"deposit","amount":%d}`, ledgerFunds), ledgerEntry("credit", payer, ledgerFunds))
	var transfers sync.WaitGroup
	for i := range ledgerAttempts {
		transfers.Go(func() {
			fee := declaredCall("fees", `{"op":"credit","account":%d,"amount":1}`, min(i, 1))
			if id := l.submit(ctx, ledgerEntry("debit", payer, ledgerAmount), ledgerEntry("credit", 1, ledgerAmount), fee); id != "" {
				l.mu.Lock()
				defer l.mu.Unlock()
				l.committed = append(l.committed, id)
			}
		})
	}
	transfers.Wait()
}

// submit repeats a transaction until a recipe refuses it, or it commits. In that case it returns the id.
func (l *ledgerRun) submit(ctx context.Context, operations ...assent.Operation) string {
	for node := rand.N(len(l.Nodes)); ; time.Sleep(rand.N(200 * time.Millisecond)) {
		id := assent.NewID()
		switch o, err := l.caller.submit(ctx, &node, id, operations, coveredTimeout); {
		case err != nil:
			l.t.Error(err)
		case strings.HasPrefix(o.State, "commit"):
			return id
		case strings.Contains(o.Abort.Message, "insufficient funds"):
			l.refused.Add(1)
		case strings.Contains(o.Abort.Message, "no such account"):
			l.declined.Add(1)
		default:
			continue
		}
		return ""
	}
}

func (l *ledgerRun) audit(ctx context.Context) {
	t := l.t
	t.Logf("%d transfers committed, %d refused, %d declined; %d connections cut", len(l.committed), l.refused.Load(), l.declined.Load(), l.cuts.Load())
	if slices.Contains([]int64{int64(len(l.committed)), l.refused.Load(), l.declined.Load(), l.cuts.Load()}, 0) {
		t.Error("one of these never happened")
	}
	for _, violations := range []string{
		"SELECT wallet FROM entry WHERE wallet > 0 GROUP BY wallet HAVING sum(amount) < 0",
		"SELECT txn FROM entry GROUP BY txn HAVING sum(amount) <> 0",
		"SELECT txn FROM entry WHERE NOT posted",
		"SELECT txn FROM assent_outcome WHERE state = 'prepared'",
	} {
		expectRows(ctx, t, l.server, "postgres", violations, "")
	}
	slices.Sort(l.committed)
	expectRows(ctx, t, l.server, "postgres", "SELECT txn FROM entry WHERE wallet = 1 ORDER BY txn", strings.Join(l.committed, "\n"))
	expectRows(ctx, t, l.server, "fees", "SELECT balance FROM account", fmt.Sprint(len(l.committed)))
}
