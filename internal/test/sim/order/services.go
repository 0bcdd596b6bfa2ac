package order

import "github.com/assent-tx/assent/internal/core/shard"

// callTimeoutUs is how long the driver waits for a response.
const callTimeoutUs = 2 * second

// call delivers a leader's call to a service, and its outcome back.
func (w *world) call(from *replica, c *shard.Call) {
	j := w.byID[c.ID]
	w.Line("shard %d calls %s: %s of %s branch %d", from.log.index, c.Service, c.Phase, c.ID, c.Branch+1)
	w.auditCall(from, j, c)
	incarnation, ahead := w.incarnation, w.predecessor(c)
	done := shard.CallDone{ID: c.ID, Branch: c.Branch, Phase: c.Phase, Attempt: c.Attempt, Term: c.Term, RunSlots: w.opt.RunSlots}
	arrive := func(mayServe bool) {
		if w.incarnation != incarnation {
			return
		}
		delayUs := 100 + w.UpTo(5*ms)
		done.Response = shard.Indefinite
		if mayServe {
			done.Response = w.serve(j, c)
		}
		if done.Response == shard.VoteYes {
			w.AuditPrepared(w.home(c.ID).state, c.ID, c.Branch, c.Service)
		}
		if done.Response == shard.Executed {
			done.Results = [][]byte{nil}
			done.AlsoStored = w.storeOffered(j, c)
		}
		done.StillOpen = c.LocalCheck && j.local.marked
		if c.Service == broker && (w.brokerDown && w.Chance(50) || w.fault(w.opt.BrokerFailPct)) {
			done.Response, done.Results, done.TimedOut, delayUs = shard.Indefinite, nil, true, callTimeoutUs
		}
		if c.Service == broker && c.Phase == shard.PhaseDo && done.Response != shard.Executed {
			j.messages[c.Branch].failed = true
		}
		w.At(delayUs, func() { from.Step(&done) })
	}
	w.At(100+w.UpTo(5*ms), func() {
		switch {
		case ahead == nil:
			arrive(true)
		case w.fault(w.opt.LossPct):
			w.Hit(lostFollower)
			arrive(false)
		default:
			w.awaitPredecessor(j.messages[c.Branch], ahead, arrive)
		}
	})
}

func (w *world) serve(j *job, c *shard.Call) shard.ResponseKind {
	switch {
	case c.LocalCheck:
		return w.serveLocalCheck(j)
	case c.Service == bank:
		return w.serveBank(j, c)
	case c.Service == database:
		return w.serveDatabase(j, c.Phase)
	case c.Service == ledger:
		return w.serveLedger(j, c)
	case c.Service == declaring && c.Phase != shard.PhasePrepare:
		return shard.Acknowledged
	case c.Service == declaring && w.fault(85): // transactions stay open across changes
		return shard.Indefinite
	case c.Service == declaring:
		return shard.VoteYes
	case c.Service == checker:
		j.localRefused = !j.localCommitted
		if j.localRefused {
			return shard.Refused
		}
		w.Hit(committedByCheck)
	case c.Phase == shard.PhaseUndo:
		return shard.Acknowledged
	case c.Service == payments:
	case w.brokerDown:
		return shard.Indefinite
	case c.Phase == shard.PhaseValidate:
		if j.misspelt && j.messages[c.Branch].rejected {
			return shard.Refused
		}
	case j.messages[c.Branch].rejected:
		return shard.Refused
	default:
		w.store(j.messages[c.Branch], c)
	}
	return shard.Executed
}

// serveDatabase models a database that isolates transactions itself: the coordinator holds no lock for it, and
// a prepare waits for the transaction that has the row.
func (w *world) serveDatabase(j *job, phase shard.Phase) shard.ResponseKind {
	holder := w.rows[j.row]
	switch {
	case phase != shard.PhasePrepare:
		j.rowEnded = true
		if holder == j {
			delete(w.rows, j.row)
		}
		return shard.Acknowledged
	case j.votesNo, j.rowEnded:
		return shard.VoteNo
	case holder != nil && holder != j:
		return shard.Indefinite
	}
	w.rows[j.row] = j
	if j.readyAt == 0 {
		j.readyAt = w.Taken()
	}
	return shard.VoteYes
}
