//go:build integration

package ways

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/assent-tx/assent"
	"github.com/assent-tx/assent/internal/protocol/txnid"
	"github.com/assent-tx/assent/internal/test/support/testkit"
)

// briefly is the timeout of a request that is expected to time out.
const briefly = 100 * time.Millisecond

// cell is one scenario with one way. It has an account in the database, and a partner, to itself.
type cell struct {
	*testing.T
	*system
	ctx     context.Context //nolint:containedctx // bounds the cell
	way     way
	account string
	partner *partner
}

func (s *system) newCell(t *testing.T, w way) *cell {
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	t.Cleanup(cancel)
	c := &cell{T: t, system: s, ctx: ctx, way: w, account: assent.NewID()}
	if s.agentCmd == nil {
		c.startAgent()
	}
	// A node that knows the new partner also knows the agent's earlier registration.
	c.partner = c.newPartner()
	return c
}

func (c *cell) accountKey() string { return "account/" + c.account }

// keyAt returns a new idempotency key, which gives its transactions the given home shard.
func keyAt(shard uint32) *string {
	for {
		if key := assent.NewID(); (txnid.ID{}).ForKey(key).Shard(shards) == shard {
			return &key
		}
	}
}

// mailing returns work that has a message.
func (c *cell) mailing(name string) work {
	return work{name: name, actions: []assent.Operation{c.partner.mail("good")}}
}

// send retries a request until it gets a definite response, because a leader may change at any moment.
func (c *cell) send(q request, timeout time.Duration) (got response) {
	c.Helper()
	testkit.AwaitContext(c.ctx, c, "a response to "+q.path, func() bool {
		var err error
		got, err = q.send(c.ctx, c.cluster.Nodes[0].URL, timeout.String())
		timeout = min(2*timeout, never)
		return err == nil && got.status < 500 && got.status != http.StatusTooManyRequests && !got.has("STEP_PENDING")
	})
	return got
}

func (c *cell) call(method, path, body string) response {
	c.Helper()
	return c.send(request{method: method, path: path, body: body}, briefly)
}

func (c *cell) must(method, path, body string) response {
	c.Helper()
	got := c.call(method, path, body)
	if got.status != http.StatusOK {
		c.Fatalf("%s %s: %v", method, path, got)
	}
	return got
}

func (c *cell) want(got response, text string) {
	c.Helper()
	if !got.has(text) {
		c.Fatalf("got %v, want %s", got, text)
	}
}

type transaction struct {
	assent.Transaction
	OnePhase bool `json:"one_phase"`
}

// get returns the zero value if the transaction has not begun.
func (c *cell) get(id string) (t transaction) {
	c.Helper()
	testkit.NoError(c.T, json.Unmarshal([]byte(c.call("GET", "/v1/transactions/"+id, "").body), &t))
	return t
}

func (c *cell) start(w work) *attempt { return c.startBy(c.way, w) }

// startBy runs work in the background, and returns once its first request is on its way or its SQL waits for a row.
func (c *cell) startBy(by way, w work) *attempt {
	c.Helper()
	if w.beforeCommit == nil {
		w.beforeCommit = func(context.Context) error { return nil }
	}
	a := &attempt{work: w, way: by, cell: c, tap: &tap{batches: by.batched, resends: w.resends}, done: make(chan struct{})}
	var err error
	a.client, err = assent.New(assent.Config{Endpoints: c.cluster.URLs(), HTTPClient: &http.Client{Transport: a.tap}})
	testkit.NoError(c.T, err)
	go func() {
		defer close(a.done)
		defer a.client.Close()
		a.err = by.run(c.ctx, a)
	}()
	c.Cleanup(func() {
		<-a.done
		if c.Failed() {
			record, _ := c.cluster.Nodes[0].Get(context.Background(), a.path("")) // best effort
			c.Logf("%s returned %v\n%s", a.name, a.err, record)
		}
	})
	a.await("the first request", func() bool { return a.tap.id() != "" || w.locksRow && c.rowIsAwaited() })
	return a
}

func (c *cell) rowIsAwaited() (awaited bool) {
	testkit.NoError(c.T, c.db.QueryRowContext(c.ctx, `SELECT count(*) > 0 FROM pg_locks WHERE NOT granted AND locktype = 'transactionid'`).Scan(&awaited))
	return awaited
}

func (a *attempt) path(suffix string) string { return "/v1/transactions/" + a.tap.id() + suffix }

func (a *attempt) state() transaction { return a.cell.get(a.tap.id()) }

func (a *attempt) returned() bool {
	select {
	case <-a.done:
		return true
	default:
		return false
	}
}

// await is like cell.await, but gives up as soon as the attempt has failed.
func (a *attempt) await(what string, done func() bool) {
	a.cell.Helper()
	testkit.AwaitContext(a.cell.ctx, a.cell, what, func() bool {
		failed := a.returned() && a.err != nil
		if done() {
			return true
		}
		if failed {
			a.cell.Fatalf("%s failed before %s: %v", a.name, what, a.err)
		}
		return false
	})
}

func (a *attempt) reaches(g *gate) {
	a.cell.Helper()
	a.await(g.name, g.reached)
}

func (a *attempt) waitsForKey() {
	a.cell.Helper()
	a.await("a wait for a key", func() bool {
		t := a.state()
		if t.State == "preparing" || t.Committed() {
			a.cell.Fatalf("%s did not wait for its key", a.name)
		}
		return t.WaitsFor != nil
	})
}

func (a *attempt) result() error {
	<-a.done
	return a.err
}

// commits waits until all branches have ended, and returns the transaction's id.
func (a *attempt) commits() string {
	c := a.cell
	c.Helper()
	testkit.NoError(c.T, a.result())
	testkit.AwaitContext(c.ctx, c, "the end of "+a.name, func() bool { return a.state().State == "committed" })
	if got := a.state().OnePhase; got != a.way.onePhase {
		c.Fatalf("one_phase is %t", got)
	}
	return a.tap.id()
}

// aborts waits until all branches have ended, and returns the transaction's id.
func (a *attempt) aborts() string {
	c := a.cell
	c.Helper()
	if a.result() == nil {
		c.Fatal(a.name, "has committed")
	}
	c.must("POST", a.path("/rollback"), "") // on a slow machine, the client may have given up on its own request
	testkit.AwaitContext(c.ctx, c, "the end of "+a.name, func() bool { return a.state().State == "aborted" })
	return a.tap.id()
}

func (a *attempt) isRejected(why string) {
	a.cell.Helper()
	// Compare the text, because a rejection that follows a leader change can be the cause of an unknown outcome.
	if err := a.result(); err == nil || !strings.Contains(err.Error(), why) {
		a.cell.Fatalf("%s returned %v, want %s", a.name, err, why)
	}
}

// wantEntries takes the names in alphabetical order.
func (c *cell) wantEntries(names ...string) {
	c.Helper()
	const query = `SELECT coalesce(string_agg(name, ' ' ORDER BY name), '') FROM entry WHERE account = $1`
	var got string
	testkit.NoError(c.T, c.db.QueryRowContext(c.ctx, query, c.account).Scan(&got))
	if want := strings.Join(names, " "); got != want {
		c.Fatalf("the database has the entries %q, want %q", got, want)
	}
}

func (c *cell) wantCalls(call string, ids ...string) {
	c.Helper()
	if got := c.partner.got(call); !slices.Equal(got, ids) {
		c.Fatalf("the partner got %s from %v, want %v", call, got, ids)
	}
}

func (c *cell) awaitMail(ids ...string) {
	c.Helper()
	testkit.AwaitContext(c.ctx, c, "the messages", func() bool { return len(c.partner.got("mail")) >= len(ids) })
	c.wantCalls("mail", ids...)
}

// wantOnly checks that every part of the attempt, which has a message, took effect once, and that nothing else did.
func (c *cell) wantOnly(a *attempt) {
	c.Helper()
	id := a.commits()
	c.awaitMail(id)
	c.wantEntries(a.name)
	if !a.way.onePhase {
		c.wantCalls("commit", id)
	}
	if a.state().Hazard {
		c.Fatal(a.name, "is a hazard")
	}
}

// readLock holds the account's key in shared mode until release is called. Later transactions are younger, and so wait.
func (c *cell) readLock() (release func()) {
	c.Helper()
	id := assent.NewID()
	c.must("POST", "/v1/transactions:begin", fmt.Sprintf(`{"id":%q,"timeout":%q,"idle_timeout":%[2]q}`, id, never))
	c.must("POST", "/v1/transactions/"+id+"/locks",
		fmt.Sprintf(`{"step":1,"locks":[{"service":%q,"key":%q,"mode":"shared"}]}`, database, c.accountKey()))
	return func() { c.want(c.must("POST", "/v1/transactions/"+id+"/commit", ""), `"state":"committed"`) }
}
