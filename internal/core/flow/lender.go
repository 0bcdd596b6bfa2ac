package flow

import (
	"cmp"
	"slices"
)

// A service with a declared rate gets its calls at evenly spaced times, called turns. One Lender in the cluster has the
// schedule of turns, and the Pacer of each node borrows from it:
//
//	Pacer (every node)  --LoanRequest: the calls that wait, and those that did not-->  Lender (the leader of one shard)
//	                    <--Loan: the times of this node's next turns---------------
//
// Nothing is logged. A lost loan only leaves its turns unused, and a new lender learns the schedule from the nodes' requests.

const (
	// Turns are marginPercent further apart than the rate demands. A provider that accepts one call at a time would
	// otherwise reject the call after any call that was slightly delayed. See TestFloodCommitsTheDeclaredRate.
	marginPercent = 2
	// A turn is lent at most aheadUs before its time. That must cover requestIntervalUs and a round trip between nodes. It is
	// short so that a turn goes to the call that needs it most by then.
	// See TestNodesKeepToTheRateWithADistantOrUnreachableLender.
	aheadUs = 200_000
	// LoanTimeoutUs is how long a node waits for a loan, and how long the lender waits for a node's next request.
	// See TestNodesKeepToTheRateWithADistantOrUnreachableLender.
	LoanTimeoutUs = 500_000
	// Calls that did not wait put the next turn off by at most maxDebtUs, plus two intervals. Otherwise the
	// retries of commits during an outage would block new work for hours afterwards.
	// See TestCallsWithoutATurnDelayLaterTurnsWithinABound.
	maxDebtUs = 10_000_000
)

// LoanRequest is a node's request for turns. Like Loan, it is sent between nodes, so its times are relative to the moment of sending.
type LoanRequest struct {
	Wants WaitingCalls `json:"wants"` // the waiting calls for which the node has no turn yet
	// Charged is the number of calls that the node has sent without a turn since its previous request.
	Charged int `json:"charged"`
	// BusyUs is how long the node knows all turns to be taken.
	BusyUs int64 `json:"busy_us"`
	// BackgroundDebt is the number of further calls that the work needs which the node has started with turns for
	// background work since its previous request. Those calls go ahead of users, so each cancels one such turn. Otherwise
	// an import with several steps would take the users' turns. See TestUsersGoBeforeAnImport.
	BackgroundDebt int `json:"background_debt,omitzero"`
}

// Loan is the response to a LoanRequest.
type Loan struct {
	TurnsUs []int64 `json:"turns_us"` // the times of the node's new turns, in order
	BusyUs  int64   `json:"busy_us"`  // the time of the first turn that no node has yet
	Others  []int   `json:"others"`   // for each other node that waits, the number of turns that it wants

	// A lender that runs version 0.11 sends neither of these fields.
	OtherGroups [][]Group        `json:"other_groups,omitempty"` // the WaitingCalls.Groups of each node in Others
	Background  *BackgroundTurns `json:"background,omitempty"`
}

// BackgroundTurns says how many turns to offer to background work first, and which work that is in the whole cluster.
type BackgroundTurns struct {
	Turns  int    `json:"turns,omitzero"`
	Cutoff Cutoff `json:"cutoff,omitzero"`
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
	// untilBackground is the number of calls that precede the next turn for background work.
	untilBackground int
}

type borrower struct {
	node        string
	requestedUs int64
	wants       WaitingCalls
	turnsUs     []int64 // the turns that the node will collect with its next request

	background       BackgroundTurns // describes turnsUs
	lastBackgroundNs int64           // the time of the node's latest turn for background work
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
	l.untilBackground = max(l.untilBackground+backgroundEvery*request.BackgroundDebt-request.Charged, 0)
	asker := l.borrowers[at]
	asker.requestedUs, asker.wants = nowUs, request.Wants.after(len(asker.turnsUs), asker.background.Turns)
	l.assign(nowUs)

	loan := Loan{BusyUs: l.nextNs/1000 - nowUs, Background: new(asker.background)}
	for _, turnUs := range asker.turnsUs {
		loan.TurnsUs = append(loan.TurnsUs, turnUs-nowUs)
	}
	asker.turnsUs = asker.turnsUs[:0]
	asker.background = BackgroundTurns{}
	for _, b := range l.borrowers {
		if b != asker && b.wants.total() > 0 {
			loan.Others = append(loan.Others, b.wants.total())
			loan.OtherGroups = append(loan.OtherGroups, b.wants.Groups)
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

// assign gives out the turns of the next aheadUs, also to the nodes that are not asking at this moment.
func (l *Lender) assign(nowUs int64) {
	for ; l.nextNs <= (nowUs+aheadUs)*1000; l.nextNs += l.intervalNs {
		var cutoff Cutoff
		for _, b := range l.borrowers {
			cutoff = cutoff.merge(b.wants.cutoff())
		}
		at := l.mostUrgent(cutoff)
		if at < 0 {
			return
		}
		b, forBackground := l.borrowers[at], 0
		var overtaker *borrower
		// The turn is marked even if no background work is known, because a node does not report the users' calls that
		// its borrowed turns cover.
		if l.untilBackground == 0 && b.wants.first() == ForNew {
			overtaker = l.nextInBackground(cutoff)
			b, forBackground = cmp.Or(overtaker, b), 1
			b.background = BackgroundTurns{b.background.Turns + 1, cutoff}
			b.lastBackgroundNs = l.nextNs
			l.untilBackground = backgroundEvery
		}
		l.untilBackground = max(l.untilBackground-1, 0)
		b.wants = b.wants.after(1, forBackground)
		b.turnsUs = append(b.turnsUs, l.nextNs/1000)
		if overtaker == nil {
			l.borrowers = append(slices.Delete(l.borrowers, at, at+1), b)
		}
	}
}

// mostUrgent returns the index of the first node with the best priority, or -1 if no call waits. A node that has only
// background work comes last.
func (l *Lender) mostUrgent(cutoff Cutoff) int {
	at, best := -1, Exempt
	for i, b := range l.borrowers {
		priority := b.wants.first()
		if b.wants.background(cutoff) == b.wants.total() {
			priority++
		}
		if b.wants.total() > 0 && (at < 0 || priority < best) {
			at, best = i, priority
		}
	}
	return at
}

// nextInBackground returns the node whose background work has gone longest without a turn, or nil if no node has any.
func (l *Lender) nextInBackground(cutoff Cutoff) (next *borrower) {
	for _, b := range l.borrowers {
		if b.wants.background(cutoff) > 0 && (next == nil || b.lastBackgroundNs < next.lastBackgroundNs) {
			next = b
		}
	}
	return next
}
