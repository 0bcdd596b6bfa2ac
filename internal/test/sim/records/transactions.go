package records

import (
	"slices"

	"github.com/assent-tx/assent/internal/core/txn"
	"github.com/assent-tx/assent/internal/protocol/reason"
	"github.com/assent-tx/assent/internal/protocol/refusal"
	"github.com/assent-tx/assent/internal/protocol/txnid"
)

// beginning returns a BEGIN or an OPEN, in any wrappers.
func (g *Generator) beginning() []byte {
	id := g.skewedID()
	if g.chance(15) {
		id = g.anyTxn().ID
	}
	command := pick(g, g.begin, g.begin, g.open)(id)
	command = g.sometimesIn(txn.AppendLabeled(nil, txn.LabelsOf(map[string]string{"order": "1"})), command)
	appendKeyed := txn.AppendKeyed
	if g.State.Level() >= txn.LevelHeaderKeys && g.chance(50) {
		appendKeyed = txn.AppendHeaderKeyed
	}
	return g.sometimesIn(pick(g, txn.AppendOwned(nil, "shop"), appendKeyed(nil, id, "shop", pick(g, "k1", "k2"))), command)
}

func (g *Generator) begin(id txnid.ID) []byte {
	c := &txn.Begin{ID: id, Digest: [32]byte{byte(g.intN(2))}, TimeoutMs: timeoutMs, Foreign: g.foreignParts()}
	if g.chance(60) {
		c.Locks = g.needs()
	}
	for i, name := range g.someServices() {
		b := beginBranch(g.staleService(name), g.anyAction(false))
		if b.Action == nil {
			b.Commuting = rarely(g, []uint32{0})
		} else if i > 0 && !b.Action.InOrder {
			b.After = rarely(g, []uint32{0})
		}
		c.Branches = append(c.Branches, b)
	}
	if g.chance(20) {
		c.LocalIdleMs = timeoutMs
		if g.State.Level() >= txn.LevelOrderLater && g.chance(50) {
			c.OrderLater = true
			c.Branches = append(c.Branches, beginBranch(g.service("c"), &txn.Action{Name: "send", Kind: txn.Retriable, Order: "o1"}))
		}
		c.Branches = append(c.Branches, beginBranch(g.service("c"), &txn.Action{Name: "check", Kind: txn.Check}))
	}
	c.OnePhase = (len(c.Branches) == 1 || c.Branches[1].Action != nil) && g.chance(50)
	return txn.AppendBegin(nil, c)
}

func beginBranch(at txn.EnlistBranch, action *txn.Action) txn.BeginBranch {
	return txn.BeginBranch{Service: at.Service, Generation: at.Generation, Version: at.Version, Ops: [][]byte{payload}, Action: action}
}

func (g *Generator) someServices() []string {
	rest := Services[g.intN(len(Services)):]
	return rest[:1+g.intN(len(rest))]
}

// anyAction returns an undoable action, a message, or nil for a prepared operation.
func (g *Generator) anyAction(now bool) *txn.Action {
	switch {
	case g.State.Level() < txn.LevelActions || !g.chance(45):
		return nil
	case g.chance(50):
		a := &txn.Action{Name: "send", Kind: txn.Retriable, Validate: g.chance(20), Order: pick(g, "", "", "o1", "o2")}
		if index := g.State.Applied(); a.Order == "o1" && g.State.Level() >= txn.LevelRuns { // the index is as good as a draw
			a.InRuns = index%3 == 0
			if index%3 == 1 {
				a.Order += txn.OrderSeparator + "o2"
			}
		}
		return a
	}
	return &txn.Action{Name: "charge", Kind: txn.Undoable, Now: now, InOrder: g.chance(50), Tombstone: g.chance(50)}
}

func (g *Generator) open(id txnid.ID) []byte {
	check := &txn.CheckAction{Service: "a", Generation: g.service("a").Generation, Action: "check", Payload: payload}
	c := &txn.Open{ID: id, TimeoutMs: timeoutMs, IdleMs: timeoutMs, RetryOf: rarely(g, pick(g, g.ids...)), Check: rarely(g, check)}
	if c.Check == nil && g.State.Level() >= txn.LevelFirstStep && g.chance(25) {
		c.Step = &txn.Enlist{ID: id, Step: txn.FirstStep, Locks: g.needs(), Foreign: g.foreignParts()}
		for i, name := range g.someServices() {
			b := g.staleService(name)
			b.Own = true
			c.Step.Branches, c.Step.Ops = append(c.Step.Branches, b), append(c.Step.Ops, txn.EnlistOp{Branch: uint32(i)})
		}
	}
	return txn.AppendOpen(nil, c)
}

// step returns a record of an interactive transaction.
func (g *Generator) step() []byte {
	t := g.anyTxn()
	if g.chance(25) {
		var earlyResults [][]byte
		for i := range t.Branches {
			earlyResults = append(earlyResults, slices.Repeat([][]byte{payload}, len(t.Branches[i].Early()))...)
		}
		if len(earlyResults) > 0 && g.chance(20) {
			earlyResults = append(earlyResults, payload)
		}
		return txn.AppendSeal(nil, t.ID, earlyResults...)
	}
	c := &txn.Enlist{ID: t.ID, Step: uint32(len(t.Steps) + 1 - rarely(g, 1)), Foreign: g.foreignParts()}
	if g.chance(60) {
		c.Locks = g.needs()
	}
	for i, name := range g.someServices() {
		b, op := g.staleService(name), txn.EnlistOp{Branch: uint32(i), Now: g.chance(50), Payload: payload}
		op.Action = g.anyAction(op.Now)
		if op.Action == nil && !op.Now {
			b.Own = g.chance(20)
			op.Commutes = !b.Own && g.chance(20)
		}
		c.Branches, c.Ops = append(c.Branches, b), append(c.Ops, op)
	}
	return txn.AppendEnlist(nil, c)
}

// decision returns a record that decides a transaction, or that a commit requires.
func (g *Generator) decision() []byte {
	switch t := g.anyTxn(); {
	case g.chance(25):
		return g.abort(t.ID)
	case g.chance(10):
		results := txn.ResultsOf([]txn.BranchResults{{Absence: txn.Pending}, {Values: [][]byte{payload}}})
		return txn.AppendResults(nil, t.ID, pick(g, results, results[:len(results)-1], ""))
	case t.AwaitsOrder() && g.chance(40):
		return txn.AppendReady(nil, t.ID, nil)
	case t.AwaitsOrder() && g.chance(20):
		return txn.AppendChecked(nil, t.ID, txn.LocalCommitted)
	case t.Ordered() && t.Ticket == 0, g.chance(3):
		// Tickets of other shards are unique, as the ids' last bytes are.
		return txn.AppendTicket(nil, t.ID, (uint64(t.ID[15])+1)*txn.MaxShards+txn.MaxShards-1-uint64(g.shard))
	case t.AwaitsLocalCommit(), g.chance(3):
		return txn.AppendChecked(nil, t.ID, pick(g, txn.LocalCommitted, txn.LocalCommitted, txn.LocalRolledBack, txn.LocalForgotten))
	case t.Local != nil, g.chance(3):
		return txn.AppendReady(nil, t.ID, rarely(g, []uint32{0}))
	default:
		return g.commit(t)
	}
}

func (g *Generator) commit(t *txn.Txn) []byte {
	c := txn.Commit{ID: t.ID, Enlisted: uint32(len(t.Branches))}
	for i := range c.Enlisted {
		switch {
		case g.chance(5): // its vote is missing
		case g.chance(15):
			c.ReadOnly = append(c.ReadOnly, i)
		default:
			c.Yes = append(c.Yes, i)
		}
	}
	return txn.AppendCommit(nil, c)
}

func (g *Generator) abort(id txnid.ID) []byte {
	c := txn.AbortCmd{
		ID: id, Reason: pick(g, reason.VotedNo, reason.Timeout, reason.ClientRollback, reason.Wounded), Message: "m", Refused: g.chance(30),
		Detail: refusal.Detail{Code: rarely(g, "sold_out"), Position: rarely[refusal.Position](g, 1)},
	}
	if c.Reason == reason.ClientRollback {
		return g.audited(txn.AuditRollback, id.String(), txn.AppendAbort(nil, c))
	}
	c.Retryable = c.Reason == reason.VotedNo && g.chance(50)
	return txn.AppendAbort(nil, c)
}

// ending returns a record that follows a decision.
func (g *Generator) ending() []byte {
	switch t := g.anyTxn(); {
	case g.chance(20):
		c := txn.Forget{Count: g.uint32N(4), EndedBeforeMs: pick(g, 0, 0, g.NowMs-5_000), Sagas: rarely[uint32](g, 1)}
		if g.State.Grown() {
			c.WatermarkMs = pick(g, 0, g.NowMs-15_000, g.NowMs, g.NowMs+120_000)
		}
		return txn.AppendForget(nil, c)
	case g.chance(15):
		resolve := pick(g, txn.AppendResolve(nil, t.ID, "note"), txn.AppendResolveMessages(nil, t.ID, "note", g.chance(50)))
		if g.State.Level() >= txn.LevelNoEffect && g.chance(40) {
			resolve = txn.AppendResolveNoEffect(nil, t.ID, "none")
		}
		return g.audited(txn.AuditResolve, t.ID.String(), resolve)
	case g.chance(20):
		c := txn.SettleCmd{ID: t.ID, Branch: g.anyBranch(t), Committed: g.chance(50), Reason: "r"}
		return g.audited(txn.AuditSettle, t.ID.String(), txn.AppendSettle(nil, c))
	case t.MayBeMarked() && g.State.Level() < txn.LevelEarlyAcks:
		return nil // no leader writes this ACK, and the released rules rely on that
	default:
		unusual := pick(g, txn.BranchHazardUnknown, txn.BranchHazardCommitted, txn.BranchHazardRolledBack,
			txn.BranchNeverContacted, txn.BranchOpen, txn.BranchReadOnly)
		return txn.AppendAck(nil, txn.Ack{ID: t.ID, Branch: g.anyBranch(t), Status: pick(g, txn.BranchDone, unusual)})
	}
}

// action returns a record about the call of an action.
func (g *Generator) action() []byte {
	t := g.anyTxn()
	switch branch := g.anyBranch(t); {
	case g.chance(25):
		return txn.AppendStart(nil, &txn.Start{ID: t.ID, Voted: g.chance(50), Branches: []uint32{branch}})
	case g.chance(15):
		return txn.AppendDoubt(nil, txn.Doubt{ID: t.ID, Branch: branch, Reason: "busy"})
	default:
		return txn.AppendActed(nil, &txn.Acted{ID: t.ID, Branch: branch, Refused: g.chance(20), Result: payload, Masked: rarely(g, []byte("*"))})
	}
}

// betweenShards returns a record about the locks or the order queues that one shard keeps for another.
func (g *Generator) betweenShards() []byte {
	n, request, token := uint8(g.intN(5)), 1+g.uint32N(3), uint64(g.intN(50))
	stranger, queues := g.stranger(n), []string{"a/o1", "c/o2"}[:1+g.intN(2)]
	switch g.intN(7) {
	case 0, 1:
		return txn.AppendLocked(nil, txn.Locked{ID: g.anyTxn().ID, Shard: g.otherShard(), Request: request, Token: token})
	case 2:
		return txn.AppendYield(nil, txn.Yield{ID: g.anyTxn().ID, Shard: g.otherShard(), Request: request})
	case 3:
		return txn.AppendClaim(nil, &txn.ClaimCmd{ID: stranger, AgeMs: g.NowMs - token, Request: request, Whole: n%2 == 0, Needs: g.needs()})
	case 4:
		return txn.AppendRelease(nil, txn.Release{ID: stranger, Token: token, Service: pick(g, "", "", "a", "c"), Waiting: g.chance(25)})
	case 5:
		final := token*txn.MaxShards + uint64(g.shards) + uint64(n) // no other transaction has this ticket
		return txn.AppendReserve(nil, &txn.QueuePlace{ID: stranger, Keys: queues, Ticket: pick(g, 0, final)})
	}
	return txn.AppendDequeue(nil, stranger, queues)
}
