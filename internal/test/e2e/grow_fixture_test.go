//go:build integration

package e2e

import (
	"context"
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/assent-tx/assent"
	"github.com/assent-tx/assent/internal/demo/ledger"
	"github.com/assent-tx/assent/internal/node/driver"
	"github.com/assent-tx/assent/internal/test/support/testkit"
	"github.com/assent-tx/assent/internal/testbed/serveproc"
)

const (
	grownShards   = 4
	growthTimeout = 5 * time.Minute // of a test, and of its transactions
)

// growthPoller polls slowly, because each check costs the nodes a request.
var growthPoller = testkit.Poller{Timeout: patience, Interval: 100 * time.Millisecond}

// growth is a cluster that starts with one shard. Each order appends its number to a list in two ledgers, and sends the
// number in a message whose order key is that list. All three copies of a list must end up equal.
type growth struct {
	*cluster
	ctx      context.Context //nolint:containedctx // it lives as long as the test
	shards   int             // after the growth
	receiver *receiver
	numbers  atomic.Int64

	mu     sync.Mutex
	orders []keyedOrder // all must commit
}

type keyedOrder struct {
	id     string // of the transaction that holds the order's key; empty if none does
	list   string
	number int64
}

func (o keyedOrder) key() string { return fmt.Sprint("order/", o.number) }

func (o keyedOrder) operations() []assent.Operation {
	return []assent.Operation{o.appendAt("bank-a"), o.appendAt("bank-b"), {Service: "mail", Action: "send", Order: o.list, Payload: o.element()}}
}

func (o keyedOrder) element() ledger.Operation {
	return ledger.Operation{Op: "append", Key: o.list, Value: o.number}
}

func (o keyedOrder) appendAt(service string) assent.Operation {
	return assent.Operation{Service: service, Payload: o.element(), Locks: []assent.Lock{assent.Exclusive("lists/" + o.list)}}
}

// receiver serves actions at /SERVICE/ACTION, and appends each payload's value to a list. An undo appends the negated
// value. The receiver ignores retries.
type receiver struct {
	mu      sync.Mutex
	blocked map[string]bool // the paths at which the value 0 fails
	seen    map[string]bool // by Idempotency-Key
	lists   map[string][]string
	labels  []string // the distinct shards that calls have named
}

func (r *receiver) ServeHTTP(w http.ResponseWriter, req *http.Request) {
	var body struct {
		ledger.Operation
		Undone *ledger.Operation `json:"payload"`
	}
	err := json.NewDecoder(req.Body).Decode(&body)
	element := body.Operation
	if body.Undone != nil {
		element = ledger.Operation{Key: body.Undone.Key, Value: -body.Undone.Value}
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if label := req.Header.Get("Assent-Shard") + " of " + req.Header.Get("Assent-Shards"); err == nil && !slices.Contains(r.labels, label) {
		r.labels = append(r.labels, label)
	}
	switch key := req.Header.Get("Idempotency-Key"); {
	case err != nil || r.blocked[req.URL.Path] && element.Value == 0:
		w.WriteHeader(http.StatusServiceUnavailable)
	case element.Op == "refuse":
		w.WriteHeader(http.StatusUnprocessableEntity)
		fmt.Fprint(w, `{"refused":true}`)
	case !r.seen[key]:
		r.seen[key] = true
		r.lists[element.Key] = append(r.lists[element.Key], fmt.Sprint(element.Value))
	}
}

func (r *receiver) block(path string, blocked bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.blocked[path] = blocked
}

func (r *receiver) list(name string) []string {
	r.mu.Lock()
	defer r.mu.Unlock()
	return slices.Clone(r.lists[name])
}

// newGrowth prepares three nodes, which open starts.
func newGrowth(t *testing.T, flags ...string) *growth { return newGrowthOf(t, 3, flags...) }

func newGrowthOf(t *testing.T, nodes int, flags ...string) *growth {
	return growthOf(clusterOf(t, func(binary, dir string, _ int, flags ...string) (*serveproc.Cluster, error) {
		return serveproc.NewPlainCluster(binary, dir, nodes, flags...)
	}, 1, flags...))
}

func growthOf(c *cluster) *growth {
	ctx, cancel := context.WithTimeout(c.t.Context(), growthTimeout)
	c.t.Cleanup(cancel)
	r := &receiver{blocked: map[string]bool{}, seen: map[string]bool{}, lists: map[string][]string{}}
	return &growth{cluster: c, ctx: ctx, shards: grownShards, receiver: r}
}

// open starts the nodes that are not running yet, and the services.
func (g *growth) open() *growth {
	g.launchStopped()
	testkit.NoError(g.t, g.Ready(g.ctx))
	g.connect()
	g.coveredBooks(g.ctx)
	server := httptest.NewServer(g.receiver)
	g.t.Cleanup(server.Close)
	for _, service := range []string{"mail", "partner"} {
		g.request(http.MethodPut, "/v1/services/"+service, json.RawMessage(strings.ReplaceAll(
			`{"actions":{"send":{"do":"@/send"},"book":{"do":"@/book","undo":"@/cancel"}}}`, "@", server.URL+"/"+service)))
	}
	return g
}

func (g *growth) launchStopped() {
	g.t.Helper()
	for _, n := range g.Nodes {
		if n.Died() && n.ExitCode() != -1 {
			g.t.Fatalf("%s exited with code %d", n.Name, n.ExitCode())
		} else if !n.Running() {
			testkit.NoError(g.t, n.Launch(hashChecks))
		}
	}
}

// request repeats a request at random nodes until it gets a definite response, which must be a success.
func (g *growth) request(method, path string, body any) (got assent.Transaction) {
	g.t.Helper()
	text, err := json.Marshal(body)
	testkit.NoError(g.t, err)
	r := testkit.Request{Method: method, Body: string(text), Transport: g.transport(g.shop)}
	growthPoller.Eventually(g.t, func() error {
		r.URL = g.Nodes[rand.N(len(g.Nodes))].URL + path
		status, response, err := r.Do(g.ctx)
		if err != nil || status >= http.StatusInternalServerError || status == http.StatusTooManyRequests {
			return fmt.Errorf("%s: %s %w", path, response, err)
		} else if status >= http.StatusMultipleChoices {
			g.t.Fatalf("%s %s: status %d, %s", path, text, status, response)
		}
		return json.Unmarshal([]byte(response), &got)
	})
	return got
}

// newID returns an id whose home will be the given shard.
func (g *growth) newID(home int) string {
	return driver.NewID().WithHome(uint32(home%g.shards), uint32(g.shards)).String()
}

func (g *growth) submit(home int, wait string, operations ...any) (id string) {
	g.t.Helper()
	body := map[string]any{"id": g.newID(home), "wait": wait, "timeout": growthTimeout.String(), "operations": operations}
	return g.request(http.MethodPost, "/v1/transactions", body).ID
}

func (g *growth) awaitTransaction(id, what string, done func(*assent.Transaction) bool) {
	g.t.Helper()
	growthPoller.Eventually(g.t, func() error {
		got, err := g.client.Get(g.ctx, id)
		if err == nil && !done(got) {
			return fmt.Errorf("the transaction is not %s: %+v", what, *got)
		}
		return err
	})
}

func (g *growth) awaitState(id, state string) {
	g.t.Helper()
	g.awaitTransaction(id, state, func(got *assent.Transaction) bool { return got.State == state })
}

func (g *growth) awaitArchived(id string) {
	g.t.Helper()
	g.awaitTransaction(id, "archived", func(got *assent.Transaction) bool { return got.Archived })
}

func (g *growth) wantReceived(list string, want ...string) {
	g.t.Helper()
	testkit.Poller{Timeout: patience}.Poll(func() bool { return len(g.receiver.list(list)) >= len(want) })
	if got := g.receiver.list(list); !slices.Equal(got, want) {
		g.t.Fatalf("the receiver's list %s is\n%s, want\n%s", list, got, want)
	}
}

// clientFlags returns the flags with which a command reaches the cluster.
func (g *growth) clientFlags() string {
	flags := " --url " + strings.Join(g.URLs(), ",")
	if g.secrets != nil {
		flags += " --ca " + g.secrets.CAFile() + " --token-file " + g.tokenFile("shop")
	}
	return flags
}

func (g *growth) operator() operator { return operator{g.t, g.ctx, g.binary} }

func (g *growth) grow() {
	g.t.Helper()
	testkit.NoError(g.t, g.operator().grow(g.shards, g.clientFlags()))
	g.awaitShards(g.shards, g.Nodes...)
}

// grow repeats the command until it succeeds. On a busy machine, its checks may find a node that lags.
func (o operator) grow(shards int, clientFlags string) error {
	for {
		err := o.try(fmt.Sprint("cluster grow --yes --shards ", shards, " ", clientFlags), 0, fmt.Sprint("has ", shards, " shards"))
		if err == nil || o.ctx.Err() != nil {
			return err
		}
		o.t.Log(err)
		time.Sleep(time.Second)
	}
}

func (g *growth) awaitShards(shards int, nodes ...*serveproc.Process) {
	g.t.Helper()
	for _, n := range nodes {
		growthPoller.Eventually(g.t, func() error {
			health, err := n.Health(g.ctx)
			if err == nil && len(health.Shards) != shards {
				return fmt.Errorf("%s has %d shards, want %d", n.Name, len(health.Shards), shards)
			}
			return err
		})
	}
}

func (g *growth) newOrder() keyedOrder {
	number := g.numbers.Add(1)
	return keyedOrder{list: fmt.Sprint("customer-", number%5), number: number}
}

// place submits an order with its idempotency key, and returns the transaction that has committed it.
func (g *growth) place(o keyedOrder) (*assent.Transaction, error) {
	for {
		got, err := g.client.Submit(g.ctx, assent.Submission{ID: o.id, IdempotencyKey: new(o.key()), Operations: o.operations(), Timeout: growthTimeout})
		if err == nil || !strings.Contains(err.Error(), assent.ReasonIDExpired) {
			return got, err
		}
		g.t.Log(err) // with a short retention, an id can expire during an outage
		o.id = ""
	}
}

func (g *growth) record(o keyedOrder) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.orders = append(g.orders, o)
}

func (g *growth) startOrders() (stop func()) {
	l, running := g.newLoad(g.ctx)
	for range 3 {
		l.all.Go(func() {
			for ; running.Err() == nil; time.Sleep(rand.N(200 * time.Millisecond)) {
				o := g.newOrder()
				got, err := g.place(o)
				if err != nil {
					g.t.Errorf("order %d: %v", o.number, err)
					return
				}
				o.id = got.ID
				g.record(o)
				g.bank.tell(o.id, "committed", "")
			}
		})
	}
	g.goesOn(g.ctx)
	return l.stop
}

// archiveOrders places orders whose ids are old enough to expire, and waits until they have left the nodes' memory.
// The nodes need a short retention.
func (g *growth) archiveOrders() {
	var o keyedOrder
	for range 3 * grownShards {
		o = g.newOrder()
		o.id = driver.NewIDAt(time.Now().Add(-10 * time.Second)).ForKey(o.key()).String()
		got, err := g.place(o)
		testkit.NoError(g.t, err)
		o.id = got.ID
		g.record(o)
	}
	g.awaitArchived(o.id)
}

// holdLock leaves a transaction open with a lock in each ledger, and with waiters. finish adds more waiters, checks that
// all still wait, and commits the holder.
func (g *growth) holdLock() (finish func()) {
	const list = "held"
	holder := keyedOrder{g.newID(1), list, g.numbers.Add(1)}
	path, timeout := "/v1/transactions/"+holder.id, growthTimeout.String()
	g.request(http.MethodPost, "/v1/transactions:begin", map[string]any{"id": holder.id, "timeout": timeout, "idle_timeout": timeout})
	g.request(http.MethodPost, path+"/operations", map[string]any{"step": 1, "operations": holder.operations()})
	g.record(keyedOrder{list: list, number: holder.number})
	var waiters []string
	addWaiters := func() {
		for home := range grownShards {
			o := keyedOrder{list: list, number: g.numbers.Add(1)}
			operations := o.operations()
			waiters = append(waiters, g.submit(home, "none", operations[0], operations[1], operations[2]))
			g.record(o)
		}
		for _, id := range waiters {
			g.awaitTransaction(id, "waiting", func(got *assent.Transaction) bool { return got.WaitsFor != nil })
		}
	}
	addWaiters()
	return func() {
		addWaiters()
		g.request(http.MethodPost, path+"/commit", struct{}{})
		for _, id := range append(waiters, holder.id) {
			g.awaitState(id, "committed")
		}
		if got := g.stored("bank-a", list); got[0] != fmt.Sprint(holder.number) {
			g.t.Errorf("a waiter has overtaken the holder %d: %s", holder.number, got)
		}
	}
}

func actionFor(service, action, list string, value int) map[string]any {
	return map[string]any{"service": service, "action": action, "payload": ledger.Operation{Key: list, Value: int64(value)}}
}

// blockSagas leaves two sagas in their second action. finish lets one commit, and has the other refused and undone.
func (g *growth) blockSagas() (finish func()) {
	g.receiver.block("/partner/book", true)
	refusal := assent.Operation{Service: "partner", Action: "book", Payload: ledger.Operation{Op: "refuse"}}
	booked := g.submit(2, "none", actionFor("mail", "book", "booked", 1), actionFor("partner", "book", "booked", 0))
	refused := g.submit(3, "none", actionFor("mail", "book", "refused", 1), refusal)
	g.wantReceived("booked", "1")
	g.wantReceived("refused", "1")
	return func() {
		g.receiver.block("/partner/book", false)
		g.awaitState(booked, "committed")
		g.awaitState(refused, "aborted")
		g.wantReceived("booked", "1", "0")
		g.wantReceived("refused", "1", "-1")
	}
}

// blockMessages queues messages with one order key behind a failing one, and delays two others. finish queues more,
// and then lets the first through.
func (g *growth) blockMessages() (finish func()) {
	g.receiver.block("/partner/send", true)
	var want []string
	queue := func() {
		for range grownShards {
			message := actionFor("partner", "send", "queued", len(want))
			message["order"] = "queued"
			g.submit(len(want)+1, "decided", message)
			want = append(want, fmt.Sprint(len(want)))
		}
	}
	queue()
	soon, late := actionFor("mail", "send", "delayed", 1), actionFor("mail", "send", "delayed", 2)
	soon["delay"], late["delay"] = "4s", "1h"
	g.submit(1, "decided", soon)
	pending := g.submit(2, "decided", late)
	return func() {
		queue()
		g.receiver.block("/partner/send", false)
		g.wantReceived("queued", want...)
		g.wantReceived("delayed", "1")
		g.operator().await("txn list --state outbox"+g.clientFlags(), 0, pending)
	}
}

// underOpenWork calls grow while orders run and every kind of work is open. It then finishes that work, and audits it.
func (g *growth) underOpenWork(grow func()) {
	g.archiveOrders()
	stop := g.startOrders()
	open := []func(){g.holdLock(), g.blockSagas(), g.blockMessages()}
	grow()
	g.goesOn(g.ctx)
	stop()
	for _, finish := range slices.Backward(open) {
		finish()
	}
	g.audit()
	g.wantOneLabel()
}

func (g *growth) stored(service, list string) []string {
	return g.rows(service, "SELECT value FROM element WHERE list = '"+list+"' ORDER BY n")
}

func (g *growth) rows(service, query string) []string {
	return bookRows(g.ctx, g.t, "file:"+filepath.Join(g.dir, service+".db")+"?_pragma=busy_timeout(60000)", query)
}

// audit repeats every order that has an id. It then checks that each order took effect once, in the same order everywhere.
func (g *growth) audit() {
	g.t.Helper()
	want := map[string][]string{}
	for _, o := range g.orders {
		want[o.list] = append(want[o.list], fmt.Sprint(o.number))
		if o.id == "" {
			continue
		}
		g.awaitState(o.id, "committed")
		if got, err := g.place(keyedOrder{list: o.list, number: o.number}); err != nil || got.ID != o.id {
			g.t.Fatalf("order %d was %s, but its retry got %+v, %v", o.number, o.id, got, err)
		}
	}
	if !g.quiet(g.ctx) {
		g.t.FailNow()
	}
	for list, numbers := range want {
		a, b := g.stored("bank-a", list), g.stored("bank-b", list)
		if slices.Sort(numbers); !slices.Equal(a, b) || !slices.Equal(slices.Sorted(slices.Values(a)), numbers) {
			g.t.Fatalf("list %s has the orders\n%s, but the ledgers have\n%s and\n%s", list, numbers, a, b)
		}
		g.wantReceived(list, a...)
	}
	g.t.Logf("%d orders", len(g.orders))
}

// wantOneLabel checks that no call has revealed the growth. A participant would delete other shards' records.
func (g *growth) wantOneLabel() {
	g.t.Helper()
	g.receiver.mu.Lock()
	defer g.receiver.mu.Unlock()
	if !slices.Equal(g.receiver.labels, []string{"0 of 1"}) {
		g.t.Errorf("calls have named the shards %q", g.receiver.labels)
	}
}
