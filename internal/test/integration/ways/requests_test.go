//go:build integration

package ways

import (
	"errors"
	"fmt"
	"regexp"
	"sync"
	"time"

	"github.com/assent-tx/assent"
	"github.com/assent-tx/assent/internal/test/support/testkit"
)

// Every response is lost once, and all earlier requests arrive again at each stop and after the end.
func repeatedIDRunsOnce(c *cell) {
	w := c.mailing("order")
	w.resends = true
	stops := c.stops(&w)
	a := c.start(w)
	repeat := func() {
		for _, q := range a.tap.sent() {
			_, err := q.send(c.ctx, c.cluster.Nodes[0].URL, briefly.String())
			testkit.NoError(c.T, err)
		}
	}
	c.atEach(a, stops, repeat)
	id := a.commits()
	repeat()
	c.want(c.send(a.tap.sent()[0], briefly), `"replayed":true`)

	if c.way.interactive {
		c.want(c.send(a.tap.sent()[1], briefly), assent.ReasonAlreadyDecided)
	} else {
		w.id = id
		again := c.start(w)
		if c.way.local {
			again.replays(id)
		} else {
			again.commits()
		}
		w.name = "other"
		w.actions = nil
		c.start(w).isRejected(assent.ReasonIDConflict)
	}
	c.wantOnly(a)
}

func (a *attempt) replays(id string) {
	a.cell.Helper()
	if replay, is := errors.AsType[*assent.ReplayedError](a.result()); !is || replay.Transaction.ID != id {
		a.cell.Fatalf("the duplicate returned %v, want a replay of %s", a.err, id)
	}
}

func repeatedKeyRunsOnce(c *cell) {
	w := c.mailing("order")
	w.key = new(c.account)

	// An abort passes the key on to a duplicate that waits for it.
	release := c.readLock()
	aborted := c.start(w)
	aborted.waitsForKey()
	inDoubt := c.holdResponse(&c.agent, c.way.decides)
	holder := c.start(w)
	c.want(c.send(holder.tap.sent()[0], briefly), assent.ReasonIdempotencyKeyInUse)
	c.must("POST", aborted.path("/rollback"), "")
	aborted.aborts()
	release()

	// A duplicate waits, also across a failover, while only the database knows that the work is prepared or committed.
	holder.reaches(inDoubt)
	duplicate := c.start(w)
	c.want(c.send(duplicate.tap.sent()[0], briefly), assent.ReasonIdempotencyKeyInUse)
	c.killLeader(holder.tap.id())
	inDoubt.open()
	id := holder.commits()
	duplicate.replays(id)

	// The key holds against every other way too. Ways that send the same operations get a replay.
	for _, other := range ways {
		late := c.startBy(other, w)
		if other.interactive == c.way.interactive && other.local == c.way.local && other.onePhase == c.way.onePhase {
			late.replays(id)
		} else {
			late.isRejected(assent.ReasonIdempotencyKeyConflict)
		}
	}
	c.wantOnly(holder)
}

// The responses include timeouts, marks, branch tickets, results, an abort and a rejection.
func followersRespondLikeTheLeader(c *cell) {
	release := c.readLock()
	w := c.mailing("order")
	stops := c.stops(&w)
	a := c.start(w)
	a.waitsForKey()
	c.compareNodes(a)
	release()
	c.atEach(a, stops, func() { c.compareNodes(a) })
	c.wantOnly(a)
	c.compareNodes(a)

	refused := c.start(work{name: "refused", actions: []assent.Operation{c.partner.charge("bad")}})
	refused.aborts()
	c.compareNodes(refused)

	rejected := c.start(work{name: "rejected", actions: []assent.Operation{{Service: c.partner.name, Action: "misspelled"}}})
	rejected.isRejected("UNKNOWN_ACTION")
	c.compareNodes(rejected)
	rejected.aborts()
}

// timeLeft is the one part of a response that changes while a transaction stands still.
var timeLeft = regexp.MustCompile(`"timeout_ms":\d+`)

// compareNodes repeats each request of an attempt at all nodes at once. An election or a slow node can make the responses
// differ, so a comparison has several rounds, with longer and longer timeouts.
func (c *cell) compareNodes(a *attempt) {
	c.Helper()
	const rounds = 10
	for _, q := range a.tap.sent() {
		for round, timeout := 1, briefly; ; round, timeout = round+1, min(2*timeout, 3*time.Second) {
			got, errs := make([]response, len(c.cluster.Nodes)), make([]error, len(c.cluster.Nodes))
			var all sync.WaitGroup
			for i, node := range c.cluster.Nodes {
				all.Go(func() { got[i], errs[i] = q.send(c.ctx, node.URL, timeout.String()) })
			}
			all.Wait()
			testkit.NoError(c.T, errors.Join(errs...))
			if alike(got) {
				break
			}
			if round == rounds {
				c.Fatalf("the nodes respond differently to %s %s:\n%v\n%v\n%v", q.path, q.body, got[0], got[1], got[2])
			}
		}
	}
}

// alike reports whether the responses are equal, and exactly one comes directly from a leader.
func alike(responses []response) bool {
	leaders, texts := 0, map[string]bool{}
	for _, r := range responses {
		texts[fmt.Sprintln(r.status, r.header.Get("Retry-After"), timeLeft.ReplaceAllString(r.body, ""))] = true
		if !r.forwarded() {
			leaders++
		}
	}
	return len(texts) == 1 && leaders == 1
}
