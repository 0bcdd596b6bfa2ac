package flow

import "slices"

// A service with a declared rate gets its calls at evenly spaced times, called turns. One Lender in the cluster has the
// schedule of turns, and the Pacer of each node borrows from it:
//
//	Pacer (every node)  --LoanRequest: the calls that wait, and those that did not-->  Lender (the leader of one shard)
//	                    <--Loan: the times of this node's next turns---------------
//
// Nothing is logged. A lost loan only leaves its turns unused, and a new lender learns the schedule from the nodes' requests.

const (
	// Turns are marginPercent further apart than the rate demands. A provider that accepts one call at a time would
	// otherwise reject the call after any call that was slightly delayed.
	marginPercent = 2
	// A turn is lent at most aheadUs before its time. That must cover requestIntervalUs and a round trip between nodes. It is
	// short so that a turn goes to the call that needs it most by then.
	aheadUs = 200_000
	// LoanTimeoutUs is how long a node waits for a loan, and how long the lender waits for a node's next request.
	LoanTimeoutUs = 500_000
	// Calls that did not wait put the next turn off by at most maxDebtUs, plus two intervals. Otherwise the
	// retries of commits during an outage would block new work for hours afterwards.
	maxDebtUs = 10_000_000
)

// Priority orders the calls that wait for the turns of a declared rate. The lowest value goes first.
type Priority uint8

// The priorities.
const (
	Exempt   Priority = iota // the call never waits for a turn
	ForUndo                  // the first attempt of an undo
	ForBegun                 // a further call of a transaction that has called the service, or a retry after a 429
	ForNew                   // new work, messages and all other retries
)

// WaitingCalls counts the calls that wait for a turn, by priority.
type WaitingCalls struct {
	Undos int `json:"undos"`
	Begun int `json:"begun"`
	New   int `json:"new"`
}

func (w *WaitingCalls) of(c Priority) *int {
	return [...]*int{ForUndo: &w.Undos, ForBegun: &w.Begun, ForNew: &w.New}[c]
}

func (w WaitingCalls) total() int { return w.Undos + w.Begun + w.New }

// Plus returns the sum of two counts.
func (w WaitingCalls) Plus(o WaitingCalls) WaitingCalls {
	return WaitingCalls{w.Undos + o.Undos, w.Begun + o.Begun, w.New + o.New}
}

// first returns the priority of the call that goes first. Some call must be waiting.
func (w WaitingCalls) first() Priority {
	switch {
	case w.Undos > 0:
		return ForUndo
	case w.Begun > 0:
		return ForBegun
	}
	return ForNew
}

// after returns the calls that still wait after that many turns.
func (w WaitingCalls) after(turns int) WaitingCalls {
	for c := ForUndo; c <= ForNew; c++ {
		served := min(*w.of(c), turns)
		*w.of(c) -= served
		turns -= served
	}
	return w
}

// LoanRequest is a node's request for turns. Like Loan, it is sent between nodes, so its times are relative to the moment of sending.
type LoanRequest struct {
	Wants WaitingCalls `json:"wants"` // the waiting calls for which the node has no turn yet
	// Charged is the number of calls that the node has sent without a turn since its previous request.
	Charged int `json:"charged"`
	// BusyUs is how long the node knows all turns to be taken.
	BusyUs int64 `json:"busy_us"`
}

// Loan is the response to a LoanRequest.
type Loan struct {
	TurnsUs []int64 `json:"turns_us"` // the times of the node's new turns, in order
	BusyUs  int64   `json:"busy_us"`  // the time of the first turn that no node has yet
	Others  []int   `json:"others"`   // for each other node that waits, the number of turns that it wants
}

// Lender divides the turns of one service among the nodes. The zero value is ready for use.
//
// Invariant: the turns that it lends are at least one interval apart, and each goes to one node.
type Lender struct {
	// These two are in nanoseconds, because the interval of a high rate is only a few microseconds. nextNs is the time
	// of the first turn that no node has yet.
	intervalNs, nextNs int64
	// borrowers are the nodes that have asked lately. The node that has waited longest for a turn comes first.
	borrowers []*borrower
}

type borrower struct {
	node        string
	requestedUs int64
	wants       WaitingCalls
	turnsUs     []int64 // the turns that the node will collect with its next request
}

func intervalNs(callsPerSecond float64) int64 {
	return int64(1e9 / callsPerSecond * (100 + marginPercent) / 100)
}

// Lend responds to a node's request. callsPerSecond is the service's current rate, which must be positive.
func (l *Lender) Lend(nowUs int64, callsPerSecond float64, node string, request LoanRequest) Loan {
	l.borrowers = slices.DeleteFunc(l.borrowers, func(b *borrower) bool { return nowUs-b.requestedUs > LoanTimeoutUs })
	at := slices.IndexFunc(l.borrowers, func(b *borrower) bool { return b.node == node })
	if at < 0 {
		at = len(l.borrowers)
		l.borrowers = append(l.borrowers, &borrower{node: node})
		l.nextNs = max(l.nextNs, (nowUs+request.BusyUs)*1000) // the node may have turns that this lender has not lent
	}
	l.reschedule(nowUs, intervalNs(callsPerSecond), request.Charged)
	asker := l.borrowers[at]
	asker.requestedUs, asker.wants = nowUs, request.Wants.after(len(asker.turnsUs))
	l.assign(nowUs)

	loan := Loan{BusyUs: l.nextNs/1000 - nowUs}
	for _, turnUs := range asker.turnsUs {
		loan.TurnsUs = append(loan.TurnsUs, turnUs-nowUs)
	}
	asker.turnsUs = asker.turnsUs[:0]
	for _, b := range l.borrowers {
		if b != asker && b.wants.total() > 0 {
			loan.Others = append(loan.Others, b.wants.total())
		}
	}
	return loan
}

// reschedule sets the time of the next turn. Unused turns are not saved up.
func (l *Lender) reschedule(nowUs, intervalNs int64, charged int) {
	nowNs := nowUs * 1000
	if intervalNs < l.intervalNs { // a rate that was raised must not wait for the long interval of the old rate
		l.nextNs = min(l.nextNs, nowNs+aheadUs*1000+intervalNs)
	}
	l.intervalNs = intervalNs
	l.nextNs = max(l.nextNs, nowNs) + int64(charged)*intervalNs
	l.nextNs = min(l.nextNs, nowNs+maxBusyUs(intervalNs/1000)*1000)
}

// maxBusyUs returns how far ahead the next turn can be.
func maxBusyUs(intervalUs int64) int64 { return maxDebtUs + 2*intervalUs }

// assign gives out the turns of the next aheadUs, also to the nodes that are not asking at this moment. Each turn goes
// to the node with the best priority. Nodes with equal priorities alternate.
func (l *Lender) assign(nowUs int64) {
	for ; l.nextNs <= (nowUs+aheadUs)*1000; l.nextNs += l.intervalNs {
		best := -1
		for i, b := range l.borrowers {
			if b.wants.total() > 0 && (best < 0 || b.wants.first() < l.borrowers[best].wants.first()) {
				best = i
			}
		}
		if best < 0 {
			return
		}
		b := l.borrowers[best]
		b.wants, b.turnsUs = b.wants.after(1), append(b.turnsUs, l.nextNs/1000)
		l.borrowers = append(slices.Delete(l.borrowers, best, best+1), b)
	}
}
