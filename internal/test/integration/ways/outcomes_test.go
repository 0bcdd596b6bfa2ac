//go:build integration

package ways

import (
	"cmp"
	"context"
	"errors"
	"strings"

	"github.com/assent-tx/assent"
	"github.com/assent-tx/assent/internal/test/support/testkit"
)

// The leader dies at every hard moment of one transaction. actionIsUndone kills it during an abort.
func atomicAcrossKilledLeaders(c *cell) {
	w := c.mailing("order")
	stops := c.stops(&w)
	a := c.start(w)
	var id string
	c.atEach(a, stops, func() {
		id = cmp.Or(id, a.tap.id())
		if t := a.state(); t.Committed() {
			testkit.AwaitContext(c.ctx, c, "the database's half", func() bool { return c.way.local || a.state().Branches[0].State == "committed" })
			c.wantEntries("order")
		}
		c.wantCalls("commit")
		c.wantCalls("mail")
		c.killLeader(id)
	})
	c.wantOnly(a)
	c.wantCalls("mail", id) // Run has not hidden an abort by retrying
}

// The writer's home, the database's keys and the partner's keys are in three different shards. No transaction waits for
// a row, so only Assent's locks can keep them apart.
func serializableAcrossShards(c *cell) {
	release := c.readLock()
	atDatabase, atPartner := c.holdCall(&c.agent, c.way.ends), c.holdCall(&c.partner.gates, "commit")
	w := c.mailing("order")
	w.key = keyAt((lockShard(database) + 2) % shards)
	a := c.start(w)
	a.waitsForKey()
	c.wantEntries()
	c.wantCalls("prepare")
	release()

	readAcross := func(g *gate, read assent.Operation) {
		a.reaches(g)
		var results string
		reader := c.startBy(way{run: func(ctx context.Context, r *attempt) error {
			for results == "" { // a leader change can lose the results
				got, err := r.client.Submit(ctx, assent.Submission{Timeout: never, Operations: []assent.Operation{read}})
				if err != nil {
					return err
				}
				for _, result := range got.Branches[0].RawResults {
					results += string(result)
				}
			}
			return nil
		}}, work{name: "the reader"})
		reader.waitsForKey()
		g.open()
		testkit.NoError(c.T, reader.result())
		if !strings.Contains(results, `"writes":1`) {
			c.Fatalf("the reader of %s saw %s", read.Service, results)
		}
	}
	readAcross(atDatabase, assent.Operation{Service: database, Payload: map[string]string{"op": "count", "account": c.account}})
	if !c.way.onePhase {
		readAcross(atPartner, assent.Operation{Service: c.partner.name, Payload: "read", Locks: []assent.Lock{assent.Shared("order")}})
	}
	c.wantOnly(a)
}

func actionIsUndone(c *cell) {
	// The first abort comes when the card is charged, but the coordinator does not know that. Then the leader dies.
	w := c.mailing("order")
	w.actions = append(w.actions, c.partner.charge("good"))
	charged := c.holdResponse(&c.partner.gates, "charge")
	a := c.start(w)
	a.reaches(charged)
	if a.state().OnePhase {
		c.Fatal("a transaction with an undo commits in one phase")
	}
	c.must("POST", a.path("/rollback"), "")
	c.killLeader(a.tap.id())
	c.wantCalls("refund")
	charged.open()
	first := a.aborts()
	c.wantCalls("refund", first)

	// The second abort comes as late as the way allows.
	w.beforeCommit = func(context.Context) error { return errors.New("the application gives up") }
	if !c.way.clientCommits() {
		w.actions = append(w.actions, c.partner.charge("bad"))
	}
	second := c.start(w).aborts()
	c.wantCalls("charge", first, second)
	c.wantCalls("refund", first, second)

	// The aborts have left no entry, message, lock or place in the order queue.
	c.wantOnly(c.start(c.mailing("order")))
}

// The database is drained while the transaction waits for its key. Then the agent restarts, and the leader dies, so the
// pending request is sent again. The partner is drained once the transaction has added all its operations.
func drainLetsTransactionsFinish(c *cell) {
	c.Cleanup(c.stopAgent) // the next cell starts the agent, which registers again
	drain := func(service string) { c.want(c.must("DELETE", "/v1/services/"+service, ""), `"draining"`) }
	release := c.readLock()
	w := c.mailing("order")
	w.key = keyAt((lockShard(database) + 2) % shards)
	w.resends = true
	w.defers = true // after EXECUTION_LOST, a new transaction could not begin
	stops := append(c.stops(&w), c.holdCall(&c.partner.gates, "mail"))
	a := c.start(w)
	a.waitsForKey()
	drain(database)
	c.start(work{name: "late", key: keyAt(0)}).isRejected("SERVICE_DRAINING") // shard 0 is the first to know
	c.stopAgent()
	c.startAgent()
	c.killLeader(a.tap.id())
	if c.way.interactive { // the step is invalid, so that a node that has not heard of the drain cannot accept it
		step := `{"step":99,"operations":[{"service":"` + database + `","action":"misspelled","payload":null}]}`
		c.want(c.call("POST", a.path("/operations"), step), "SERVICE_DRAINING")
	}
	release()

	c.atEach(a, stops, func() { drain(c.partner.name) })
	c.wantOnly(a)
	for _, service := range []string{database, c.partner.name} { // the agent may register again at once
		testkit.AwaitContext(c.ctx, c, "the removal of "+service, func() bool {
			return !c.call("GET", "/v1/services/"+service, "").has(`"draining"`)
		})
	}
}
