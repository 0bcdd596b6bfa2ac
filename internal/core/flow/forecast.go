package flow

// Ahead counts the first calls of transactions that wait in one queue, and the turns that those transactions need in all.
type Ahead struct{ timeoutClass, calls, turns int }

// TurnWait is how long new work would wait for its first turn, and the interval between turns. The zero value means that
// the service has no declared rate.
type TurnWait struct{ WaitUs, IntervalUs int64 }

// Forecast is a read-only snapshot of the calls that wait for a service's turns. The wait of new work depends on its
// timeout, which for a step only the shard knows. The zero value means that the service has no declared rate.
type Forecast struct {
	waiting      WaitingCalls
	ahead        []Ahead
	others       []int
	otherGroups  [][]Group
	furtherTurns int
	// busyUs is how long the lent turns last beyond aheadUs. It may be negative: a node without waiting calls requests no
	// turns, so the other nodes have been served since its latest loan.
	busyUs int64
	// ownIntervalNs is the interval between this node's turns. It is longer while the lender is unreachable.
	intervalUs, ownIntervalNs int64
}

// Forecast returns the forecast for a lane with the queues in ahead. waiting counts all calls that wait at this node,
// including those ahead.
func (p *Pacer) Forecast(nowUs int64, waiting WaitingCalls, ahead []Ahead) Forecast {
	rate := p.callsPerSecond
	if p.own != nil {
		rate = p.share.of(rate)
	}
	return Forecast{
		waiting: waiting, ahead: ahead, others: p.others, otherGroups: p.otherGroups, furtherTurns: p.furtherTurns,
		busyUs: p.busyUs - nowUs - aheadUs, intervalUs: p.intervalUs(), ownIntervalNs: intervalNs(rate),
	}
}

// Wait predicts the wait of new work with this timeout.
func (f Forecast) Wait(timeoutMs uint32) TurnWait {
	var ahead Ahead
	for _, a := range f.ahead {
		if a.timeoutClass == TimeoutClass(timeoutMs) {
			ahead.calls += a.calls
			ahead.turns += a.turns
		}
	}
	// The queue alternates with the node's other new work, and the node alternates with the other nodes. Background work
	// is left out: its fifth of the turns fits into the part of the timeout that admission reserves.
	cutoff := Cutoff{ShortestMs: roundTimeout(int64(timeoutMs))}
	beside := f.waiting.New - f.waiting.background(cutoff) - ahead.calls
	here := ahead.turns + min(beside, ahead.calls+1) + f.waiting.Undos + f.waiting.Begun
	elsewhere := 0
	for i, wanted := range f.others {
		if i < len(f.otherGroups) {
			wanted -= WaitingCalls{Groups: f.otherGroups[i]}.background(cutoff)
		}
		elsewhere += min(wanted, ahead.calls+1) * (1 + f.furtherTurns) // their work is taken to be like this node's
	}
	takenUs := max(f.busyUs+int64(elsewhere)*f.intervalUs, 0)
	return TurnWait{takenUs + int64(here)*f.ownIntervalNs/1000, f.intervalUs}
}
