package exhaust

import (
	"fmt"
	"strings"

	"github.com/assent-tx/assent/internal/core/shard"
	"github.com/assent-tx/assent/internal/core/txn"
	"github.com/assent-tx/assent/internal/test/sim"
)

// choice is one possible next event. The meaning of a, b and c depends on the kind.
type choice struct {
	kind    choiceKind
	a, b, c int8
}

type choiceKind uint8

const (
	commitNext  choiceKind = iota + 1 // the leader's oldest proposal commits
	submit                            // a: transaction, b: node
	submitAgain                       // as for submit
	submitOther                       // as for submit
	rollback                          // as for submit
	get                               // as for submit
	cancel                            // a: request
	deliver                           // a: call, b: vote on first execution, c: 1 leaves a duplicate in the network
	answer                            // a: call
	giveUp                            // a: call
	refuse                            // a: call
	tick                              // the leader's next short timer fires
	deadline                          // a: transaction
	crash                             // a: number of proposals that survive
	depose                            // as for crash
	relead                            // a: lostKind
	late                              // a: stale entry
	follow                            // a: node
	applyOld                          // a: node
	defect                            // a: transaction, b: branch, c: outcome
	settle                            // a: transaction, b: branch

	requestCommit   // as for submit
	runMark         // a: transaction
	commitLocally   // as for runMark
	rollBackLocally // as for runMark
	cleanUp         // as for runMark
	backUp
	restore
	restoreEarly
	findOrphan  // a: transaction, b: branch
	checkOrphan // as for findOrphan
	missCheck   // as for findOrphan; the database is silent
	endOrphan   // as for findOrphan; c: phase
	receive     // a: message between shards
)

type lostKind = int8

const (
	lostNone lostKind = iota
	lostFirst
	lostAll
)

func (w *world) choices() (list []choice) {
	add := func(kind choiceKind, a, b, c int) {
		list = append(list, choice{kind, int8(a), int8(b), int8(c)})
	}
	l := w.nodes[w.leader]
	if len(l.inFlight) > 0 {
		add(commitNext, 0, 0, 0)
	}
	for i, n := range w.nodes {
		if n == nil || !n.claims || !n.led {
			continue
		}
		for t := range w.ids {
			sent := w.sent(t)
			if !sent && (t == 0 || w.sent(t-1)) {
				add(submit, t, i, 0)
			}
			if sent && w.left.Resubmits > 0 && w.mayResubmit(t) {
				add(submitAgain, t, i, 0)
			}
			if w.left.Conflicts > 0 {
				add(submitOther, t, i, 0)
			}
			if w.left.Rollbacks > 0 {
				add(rollback, t, i, 0)
			}
			if w.left.Gets > 0 {
				add(get, t, i, 0)
			}
			if w.left.Commits > 0 && w.locals[t].stage != awaitsMark {
				add(requestCommit, t, i, 0)
			}
		}
	}
	if w.left.Cancels > 0 {
		for r := range w.requests {
			if w.requests[r].node >= 0 {
				add(cancel, r, 0, 0)
			}
		}
	}
	for k, c := range w.calls {
		w.callChoices(k, c, add)
	}
	if l.wakeUs > 0 && l.wakeUs <= l.nowUs+shortUs {
		add(tick, 0, 0, 0)
	}
	for t, id := range w.ids {
		rec := l.sh.State().Get(id)
		if (w.left.Deadlines > 0 || w.needsDeadline(t)) && l.led && rec != nil && !rec.Status.Decided() && l.nowUs < w.deadlineUs(t) {
			add(deadline, t, 0, 0)
		}
	}
	for kept := 0; kept <= len(l.inFlight); kept++ {
		if w.left.Crashes > 0 {
			add(crash, kept, 0, 0)
		}
		if w.left.Depose > 0 {
			add(depose, kept, 0, 0)
		}
	}
	if w.left.Relead > 0 {
		add(relead, int(lostNone), 0, 0)
		if len(l.inFlight) > 1 {
			add(relead, int(lostFirst), 0, 0)
		}
		if len(l.inFlight) > 0 {
			add(relead, int(lostAll), 0, 0)
		}
	}
	if w.left.Late > 0 {
		for k := range w.stale {
			add(late, k, 0, 0)
		}
	}
	if n := w.nodes[1-w.leader]; n != nil && n.claims {
		add(follow, 1-w.leader, 0, 0)
		if n.applied < len(w.log) {
			add(applyOld, 1-w.leader, 0, 0)
		}
	}
	w.restoreChoices(add)
	for t := range w.rows {
		w.localChoices(t, add)
		for b := range w.rows[t] {
			w.orphanChoices(t, b, add)
			if w.left.Settles > 0 && l.led && w.owes(t, b) {
				add(settle, t, b, 0)
			}
			if w.left.Unilateral > 0 && w.rows[t][b].outcome.InDoubt() {
				for _, to := range []sim.Outcome{sim.Nothing, sim.Committed, sim.RolledBack} {
					add(defect, t, b, int(to))
				}
			}
		}
	}
	return list
}

func (w *world) callChoices(k int, c *call, add func(choiceKind, int, int, int)) {
	if c.inNetwork && !(c.LocalCheck && w.checkWaits(c.txn)) {
		votes := []shard.ResponseKind{shard.Indefinite}
		if (c.Phase == shard.PhasePrepare || c.Phase == shard.PhaseDo) && !c.LocalCheck &&
			w.rows[c.txn][c.Branch].vote == shard.Indefinite && w.rows[c.txn][c.Branch].outcome == sim.Nothing {
			votes = w.cfg.Work[c.txn].Branches[c.Branch].Votes
		}
		for _, v := range votes {
			add(deliver, k, int(v), 0)
			if w.left.Doubles > 0 {
				add(deliver, k, int(v), 1)
			}
		}
	}
	if c.from >= 0 && c.answered {
		add(answer, k, 0, 0)
	}
	if c.from >= 0 && w.left.Timeouts > 0 {
		add(giveUp, k, 0, 0)
	}
	if c.from >= 0 && w.left.Refusals > 0 && !c.delivered {
		add(refuse, k, 0, 0)
	}
}

func (w *world) sent(t int) bool {
	for i := range w.requests {
		if w.requests[i].txn == t && w.requests[i].kind == submits {
			return true
		}
	}
	return false
}

// needsDeadline reports whether a transaction may never end without its timeout, which then uses no budget.
func (w *world) needsDeadline(t int) bool { return w.facts[t].ready && !w.facts[t].undecidedInBackup }

func (w *world) deadlineUs(t int) int64 {
	us := int64(deadlineMs * 1000)
	for range t {
		us *= 10
	}
	return w.nodes[w.leader].startUs[t] + us
}

// take executes a choice.
func (w *world) take(ch *choice) {
	a, b := int(ch.a), int(ch.b)
	switch ch.kind {
	case receive:
		panic("only the search of skewed backups has messages between shards")
	case commitNext:
		w.commit()
	case submit:
		w.send(submits, a, b)
	case submitAgain:
		w.left.Resubmits--
		w.send(submits, a, b)
	case submitOther:
		w.left.Conflicts--
		w.send(conflicts, a, b)
	case rollback:
		w.left.Rollbacks--
		w.send(rollsBack, a, b)
	case get:
		w.left.Gets--
		w.send(gets, a, b)
	case cancel:
		w.left.Cancels--
		q := &w.requests[a]
		q.cancelled = true
		w.step(q.node, &shard.Cancel{Token: q.token, ID: w.ids[q.txn]})
		w.unless(w.requests[a].node < 0, "a canceled request got no reply")
	case deliver:
		w.left.Doubles -= int(ch.c)
		w.deliver(w.calls[a], shard.ResponseKind(ch.b), ch.c == 1)
	case answer:
		c := w.calls[a]
		w.done(c, c.answer, "")
	case giveUp:
		w.left.Timeouts--
		w.done(w.calls[a], shard.Indefinite, "timeout")
	case refuse:
		w.left.Refusals--
		w.calls[a].inNetwork = false
		w.done(w.calls[a], shard.Indefinite, refused)
	case tick:
		w.tick(&ch.c)
	case deadline:
		if !w.needsDeadline(a) {
			w.left.Deadlines--
		}
		w.nodes[w.leader].nowUs = w.deadlineUs(a)
		w.step(w.leader, &shard.Tick{})
	case crash:
		w.left.Crashes--
		w.handOver(a, true)
	case depose:
		w.left.Depose--
		w.handOver(a, false)
	case relead:
		w.left.Relead--
		w.relead(ch.a)
	case late:
		w.left.Late--
		entry := w.stale[a]
		w.stale = append(w.stale[:a:a], w.stale[a+1:]...)
		w.appendLog(entry)
		w.catchUp(w.leader)
	case follow:
		w.nodes[a].claims = false
		w.step(a, &shard.StepDown{})
	case applyOld:
		w.apply(a)
	case defect:
		w.left.Unilateral--
		w.unilateral(a, b, sim.Outcome(ch.c))
	case settle:
		w.left.Settles--
		w.settle(a, b)
	case requestCommit:
		w.left.Commits--
		w.send(commits, a, b)
	case runMark:
		w.locals[a].runMark()
	case commitLocally:
		w.locals[a].commit()
	case rollBackLocally:
		w.locals[a].stage = rolledBackLocally
	case cleanUp:
		w.left.Cleanups--
		w.cleanUp(a)
	case backUp:
		w.backUp()
	case restore:
		w.restore(wallMs)
	case restoreEarly:
		w.restore(wallMs - earlyMs)
	case findOrphan:
		w.rows[a][b].orphan.found = true
	case checkOrphan:
		w.checkOrphan(a, b)
	case missCheck:
		w.rows[a][b].rule("")
	case endOrphan:
		w.rows[a][b].endOrphan(shard.Phase(ch.c))
	}
	w.holds()
}

// send sends a client request to a node.
func (w *world) send(kind requestKind, t, node int) {
	f := &w.facts[t]
	q := request{
		token: shard.Token(len(w.requests) + 1), kind: kind, txn: t, node: node,
		known: f.begun || f.decision != sim.Undecided, decided: f.decision != sim.Undecided,
	}
	w.requests = append(w.requests, q)
	switch kind {
	case submits, conflicts:
		cmd, digest := w.begin(t, q.variant())
		w.step(node, &shard.Submit{Token: q.token, ID: w.ids[t], Digest: digest, Begin: cmd, Wait: w.cfg.Work[t].Wait})
	case rollsBack:
		w.step(node, &shard.Rollback{Token: q.token, ID: w.ids[t]})
	case gets:
		w.step(node, &shard.Get{Token: q.token, ID: w.ids[t]})
	case commits:
		w.step(node, &shard.Seal{Token: q.token, ID: w.ids[t], Wait: shard.WaitDecided})
	case settles: // the operator sends these itself; see world.settle
	}
}

const refused = "no connection"

// done delivers the single response to a call to the node that made it.
func (w *world) done(c *call, a shard.ResponseKind, why string) {
	i := c.from
	c.from, c.answered = -1, false
	w.sweep()
	ev := &shard.CallDone{
		ID:          c.ID,
		Branch:      c.Branch,
		Phase:       c.Phase,
		Attempt:     c.Attempt,
		Term:        c.Term,
		Response:    a,
		Reason:      why,
		Undelivered: why == refused,
		StillOpen:   c.LocalCheck && a == shard.Indefinite && why == "",
	}
	// A doubted action is resolved by the passage of time, which the search does not model, so every
	// refusal is definite here. sim/actions covers doubted actions.
	ev.Definite = a == shard.Refused
	if a == shard.Executed {
		ev.Results = [][]byte{result(c.Branch)}
	}
	w.step(i, ev)
}

// explain returns a human-readable description of a choice.
func (w *world) explain(ch choice) string {
	name := [...]string{
		commitNext: "commit", submit: "submit", submitAgain: "submit again", submitOther: "submit another body of",
		rollback: "roll back", get: "get",
		cancel: "cancel request", deliver: "deliver", answer: "answer", giveUp: "give up", refuse: "refuse",
		tick: "tick", deadline: "deadline of", crash: "leader crashes,", depose: "leader is deposed,",
		relead: "leader starts over,", late: "late entry", follow: "follow", applyOld: "deposed node applies",
		defect: "participant breaks the contract:",
		settle: "operator ends", requestCommit: "request the commit of",
		runMark: "client runs the mark of", commitLocally: "client commits", rollBackLocally: "client rolls back",
		cleanUp: "the database's watermark passes", backUp: "back up", restore: "restore", restoreEarly: "restore, prepared early",
		findOrphan: "find the orphaned", checkOrphan: "check the orphaned", missCheck: "get no check of the orphaned",
		endOrphan: "of the orphaned",
	}[ch.kind]
	a, b := int(ch.a), int(ch.b)
	switch ch.kind {
	case commitNext:
		return name + " " + w.entryText(w.nodes[w.leader].inFlight[0])
	case submit, submitAgain, submitOther, rollback, get, requestCommit:
		return fmt.Sprintf("%s t%d at node %d (request %d)", name, a+1, b, len(w.requests)+1)
	case cancel:
		return fmt.Sprintf("%s %d", name, w.requests[a].token)
	case deliver, answer, giveUp, refuse:
		text := name + " " + w.calls[a].text()
		if shard.ResponseKind(ch.b) != shard.Indefinite {
			text += " => " + shard.ResponseKind(ch.b).String()
		}
		if ch.kind == answer {
			text += " => " + w.calls[a].answer.String()
		}
		if ch.c == 1 {
			text += ", and keep it in the network"
		}
		return text
	case deadline, runMark, commitLocally, rollBackLocally, cleanUp:
		return fmt.Sprintf("%s t%d", name, a+1)
	case crash, depose:
		return fmt.Sprintf("%s %d of %d proposals survive", name, a, len(w.nodes[w.leader].inFlight))
	case relead:
		return name + " of its proposals " + [...]string{"none is lost", "the first is lost", "all are lost"}[a]
	case late:
		return name + " " + w.entryText(w.stale[a])
	case follow:
		return fmt.Sprintf("tell node %d to follow", a)
	case applyOld:
		n := w.nodes[a]
		return name + " " + w.entryText(w.log[n.applied].data)
	case defect:
		return fmt.Sprintf("%s branch %d of t%d becomes %s", name, b+1, a+1, sim.Outcome(ch.c))
	case endOrphan:
		return fmt.Sprintf("%s %s branch %d of t%d", shard.Phase(ch.c), name, b+1, a+1)
	case settle, findOrphan, checkOrphan, missCheck:
		return fmt.Sprintf("%s branch %d of t%d", name, b+1, a+1)
	case tick, backUp, restore, restoreEarly, receive:
	}
	return name
}

func (c *call) text() string {
	return fmt.Sprintf("%s t%d/%d #%d of term %d", c.Phase, c.txn+1, c.Branch+1, c.Attempt, c.Term)
}

// entryText describes an entry, using short names for transactions.
func (w *world) entryText(entry []byte) string {
	lines, err := txn.Describe(entry)
	if err != nil {
		return err.Error()
	}
	computed, _, _ := txn.Header(entry)
	text := strings.Join(lines, "; ")
	for t, id := range w.ids {
		text = strings.ReplaceAll(text, id.String(), fmt.Sprintf("t%d", t+1))
	}
	return fmt.Sprintf("[%s] of term %d", text, computed)
}
