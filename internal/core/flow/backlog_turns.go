package flow

// judgeTurn judges the wait for a turn of a declared rate. That wait follows from the rate, so it needs no evidence. At a
// low rate, a shard would see too few transactions to gather any.
func (b *Backlog) judgeTurn(nowUs int64, w Work) Verdict {
	if w.Turn.IntervalUs == 0 || b.IsSmall(w.User) {
		return Verdict{}
	}
	limitUs := w.TurnTimeoutUs - ReserveUs(w.TurnTimeoutUs)
	if b.Overloaded(nowUs) { // keep the queue short, but long enough that no turn goes unused
		limitUs = min(limitUs, max(w.TurnTimeoutUs*overloadedPercent/100, shortBacklog*w.Turn.IntervalUs))
	}
	return Verdict{WaitUs: max(w.Turn.WaitUs, b.burst.waitUs(nowUs)), LimitUs: limitUs, ForTurn: true}
}

// burst accounts for the turns of work that has just been accepted. The pacer sees that work only once its records are
// in the log, and by then a whole batch has been admitted. A burst lasts for LoanTimeoutUs and is then forgotten, because
// accepted work may abort without ever needing a turn.
type burst struct {
	endsUs       int64
	takenUntilUs int64 // the time of the first turn that the burst's work leaves free
}

func (b *burst) waitUs(nowUs int64) int64 {
	if nowUs >= b.endsUs {
		return 0
	}
	return max(b.takenUntilUs-nowUs, 0)
}

// add counts accepted work that will have had its turns after forUs.
func (b *burst) add(nowUs, forUs int64) {
	if nowUs >= b.endsUs {
		*b = burst{endsUs: nowUs + LoanTimeoutUs}
	}
	b.takenUntilUs = max(b.takenUntilUs, nowUs+forUs)
}
