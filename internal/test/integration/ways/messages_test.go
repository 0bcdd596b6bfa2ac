//go:build integration

package ways

import (
	"errors"
	"slices"

	"github.com/assent-tx/assent"
	"github.com/assent-tx/assent/internal/test/support/testkit"
)

// A validation that takes over a second counts as passed, and later transactions then skip that service's validations.
// So a slow machine gets several rounds, each with a new partner.
func messageIsValidated(c *cell) {
	const rounds = 5
	for range rounds {
		w := work{name: "invalid", actions: []assent.Operation{c.partner.mail("bad")}}
		if !c.way.onePhase {
			w.actions = slices.Insert(w.actions, 0, c.partner.charge("good"))
		}
		a := c.start(w)
		abort, refused := errors.AsType[*assent.AbortedError](a.result())
		if !refused {
			c.awaitMail(a.commits())
			c = c.newCell(c.T, c.way)
			continue
		}
		if abort.Reason != assent.ReasonActionRefused || abort.Code != "bad" {
			c.Fatalf("got %+v, want the validation's refusal", abort)
		}
		if id := a.aborts(); c.way.interactive { // its step has charged the card
			c.wantCalls("refund", id)
		} else {
			c.wantCalls("charge")
		}
		c.wantOnly(c.start(c.mailing("valid")))
		return
	}
	c.Fatalf("%d invalid messages were committed", rounds)
}

// The second transaction begins before the first has taken its place in the queue, and waits for the first one's key or
// row. The three transactions have different home shards.
func messagesFollowCommitsInOrder(c *cell) {
	mailing := func(name string, home uint32) work {
		w := c.mailing(name)
		w.key, w.locksRow = keyAt(home), true
		return w
	}
	w, working := mailing("first", 0), c.newGate("the first commit")
	w.beforeCommit = working.pass
	first := c.startBy(ownBranch, w)
	first.reaches(working)
	firstMail := c.holdCall(&c.partner.gates, "mail "+first.tap.id())

	second := c.start(mailing("second", 1))
	if c.way.local {
		second.await("a wait for the row", c.rowIsAwaited)
	} else {
		second.waitsForKey()
	}
	c.wantCalls("mail")
	working.open()
	first.commits()
	second.isQueued()
	first.reaches(firstMail)

	secondMail := c.holdCall(&c.partner.gates, "mail "+second.tap.id())
	firstMail.open()
	second.reaches(secondMail)
	third := c.startBy(oneShot, mailing("third", 2))
	third.isQueued()
	secondMail.open()
	c.awaitMail(first.tap.id(), second.tap.id(), third.tap.id())
}

// isQueued checks that the attempt commits, and that its message waits for an earlier one.
func (a *attempt) isQueued() {
	c := a.cell
	c.Helper()
	id := a.commits()
	testkit.AwaitContext(c.ctx, c, "a queued message", func() bool {
		if slices.Contains(c.partner.got("mail"), id) {
			c.Fatalf("the message of %s has overtaken an earlier one", a.name)
		}
		return slices.ContainsFunc(a.state().Branches, func(b assent.Branch) bool { return b.Queued })
	})
}

func hazardHoldsMessages(c *cell) {
	if c.way.onePhase {
		wrongSettlementSendsNothing(c)
		return
	}
	c.partner.losesCommits.Store(true)
	broken := c.start(c.mailing("broken"))
	id := broken.commits()
	if !broken.state().Hazard {
		c.Fatal("the lost commit is not a hazard")
	}
	c.partner.losesCommits.Store(false)

	// A later message passes the held one, unless it has the same order key.
	behind := c.start(c.mailing("behind"))
	behind.isQueued()
	w := c.mailing("unrelated")
	w.actions[0].Order = ""
	unrelated := c.start(w).commits()
	c.awaitMail(unrelated)

	c.want(c.call("POST", broken.path("/resolve"), `{"note":"repaired"}`), "AFTER_COMMIT_UNDECIDED")
	c.call("POST", broken.path("/resolve"), `{"note":"repaired","after_commit":"run"}`) // a retry gets NOT_A_HAZARD
	c.awaitMail(unrelated, id, behind.tap.id())
}

// The only branch of a one-phase commit cannot contradict its own decision. But it can contradict an operator.
func wrongSettlementSendsNothing(c *cell) {
	w := c.mailing("broken")
	w.key = keyAt(0)
	committed, revoked := c.holdResponse(&c.agent, "prepare"), c.holdResponse(&c.agent, "rollback")
	broken := c.start(w)
	broken.reaches(committed)
	broken.await(revoked.name, func() bool {
		_, err := request{method: "POST", path: broken.path("/rollback")}.send(c.ctx, c.cluster.Nodes[0].URL, "1s")
		return err == nil && revoked.reached()
	})
	c.wantEntries("broken")
	c.must("POST", broken.path("/branches/1:settle"), `{"outcome":"rolled_back","reason":"a mistake","force":true}`)
	broken.aborts()
	committed.open()
	revoked.open()

	w.name, w.key = "later", keyAt(0)
	later := c.start(w).commits()
	testkit.AwaitContext(c.ctx, c, "the hazard", func() bool { return broken.state().Hazard })
	c.want(c.call("POST", broken.path("/resolve"), `{"note":"repaired","after_commit":"run"}`), "AFTER_COMMIT_UNDECIDED")
	c.awaitMail(later)
}
