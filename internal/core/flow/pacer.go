package flow

import "slices"

const (
	// A node that wants more turns than it has got asks again after requestIntervalUs.
	// See TestNodesKeepToTheRateWithADistantOrUnreachableLender.
	requestIntervalUs = 50_000
	// A turn can be used until graceUs after its time, so that a late timer or a busy slot loses nothing.
	// See TestFloodedNodesShareWhatOthersLeave.
	graceUs = 100_000
)

// Pacer holds one node's turns for a service with a declared rate; see lender.go. All lanes of the service share it. A
// turn belongs to no particular call: when its time comes, the waiting call with the best priority takes it.
type Pacer struct {
	callsPerSecond float64
	turnsUs        []int64 // the borrowed turns, in order
	charged        int     // the calls without a turn that the lender has not heard of yet

	background     BackgroundTurns // how many of the next new calls are taken from background work, if any waits
	backgroundDebt int             // for the next LoanRequest
	unmarked       int             // the turns from a lender of version 0.11 since the last one for background work

	lastRequest LoanRequest
	requesting  bool  // a request is on its way
	unmet       bool  // the latest loan was too small, so the lender keeps assigning turns until the next request
	requestAtUs int64 // the earliest time of the next request

	// The latest loan arrived at loanUs. It said that all turns are taken until busyUs, and what the other nodes want.
	loanUs, busyUs int64
	others         []int
	otherGroups    [][]Group
	// furtherTurns is how many more turns the latest new work needed after its first.
	furtherTurns int

	// own is set while the lender is unreachable. It lends the node its share of the rate.
	own   *Lender
	share Share
}

// Share is a node's part of a rate while the lender is unreachable. Each shard has an even share.
type Share struct {
	// Led is how many of the cluster's Shards the node leads, and First is the lowest of those.
	Led, Shards, First int
}

func (s Share) of(callsPerSecond float64) float64 {
	return callsPerSecond * float64(max(s.Led, 1)) / float64(s.Shards)
}

// SetRate sets the declared rate, which must be positive. The borrowed turns remain, since they end within aheadUs.
func (p *Pacer) SetRate(callsPerSecond float64) {
	if callsPerSecond != p.callsPerSecond {
		p.callsPerSecond, p.busyUs, p.others = callsPerSecond, 0, nil
	}
}

// HasTurn reports whether a call may start now.
func (p *Pacer) HasTurn(nowUs int64) bool {
	for len(p.turnsUs) > 0 && p.turnsUs[0]+graceUs <= nowUs {
		p.turnsUs = p.turnsUs[1:]
	}
	return len(p.turnsUs) > 0 && p.turnsUs[0] <= nowUs
}

// Offers returns the offers to make for the next turn, in order.
func (p *Pacer) Offers(waiting WaitingCalls) []Offer {
	cutoff := waiting.cutoff()
	offers := []Offer{{Priority: ForUndo}, {Priority: ForBegun}}
	if p.background.Turns > 0 {
		offers = append(offers, Offer{ForNew, true, cutoff.merge(p.background.Cutoff)})
	}
	return append(offers, Offer{ForNew, false, cutoff}, Offer{ForNew, true, cutoff})
}

// UseTurn gives the turn that HasTurn has just reported to a call that has taken the offer.
func (p *Pacer) UseTurn(c *Call, o Offer) {
	p.turnsUs = p.turnsUs[1:]
	if c.Priority != ForNew {
		return
	}
	further := max(c.Turns-1, 0)
	if !o.Background {
		p.furtherTurns = further
	} else if p.background.Turns > 0 {
		p.backgroundDebt += further
	}
	p.background.Turns = max(p.background.Turns-1, 0)
}

// Charge counts calls that were sent without a turn. They put later turns off.
func (p *Pacer) Charge(calls int) { p.charged += calls }

// wants returns the waiting calls for which turns must be borrowed. If a turn is due and unused, the calls are waiting
// for something else, such as a slot, and further turns would only be taken from other nodes.
func (p *Pacer) wants(nowUs int64, waiting WaitingCalls) WaitingCalls {
	if p.HasTurn(nowUs) {
		return WaitingCalls{}
	}
	return waiting.after(len(p.turnsUs), p.background.Turns)
}

func (p *Pacer) hasNews(nowUs int64, waiting WaitingCalls) bool {
	return p.unmet || p.charged > 0 || p.wants(nowUs, waiting).total() > 0
}

// NextRequest returns a request to send to the lender, if one is due. The caller must report its outcome with Receive or Fail.
// While the lender is unreachable, NextRequest also gives the node turns from its own share, and the request only finds out
// whether the lender is back.
func (p *Pacer) NextRequest(nowUs int64, waiting WaitingCalls) (request LoanRequest, due bool) {
	if nowUs < p.requestAtUs || p.requesting && p.own == nil || !p.hasNews(nowUs, waiting) {
		return LoanRequest{}, false
	}
	request = LoanRequest{Wants: p.wants(nowUs, waiting), Charged: p.charged, BusyUs: max(p.busyUs-nowUs, 0)}
	request.BackgroundDebt, p.backgroundDebt = p.backgroundDebt, 0
	p.lastRequest, p.charged = request, 0
	if p.own != nil {
		p.lendToItself(nowUs, request)
		request = LoanRequest{BusyUs: max(p.busyUs-nowUs, p.intervalUs())} // another node may just be using its share
	}
	due, p.requesting = !p.requesting, true
	return request, due
}

func (p *Pacer) lendToItself(nowUs int64, request LoanRequest) {
	loan := p.own.Lend(nowUs, p.share.of(p.callsPerSecond), "", request)
	loan.BusyUs = request.BusyUs // the gaps in the node's own schedule are free for the whole cluster once the lender is back
	if n := len(loan.TurnsUs); n > 0 {
		loan.BusyUs = loan.TurnsUs[n-1] + p.intervalUs()
	}
	p.add(nowUs, loan)
}

func (p *Pacer) intervalUs() int64 { return intervalNs(p.callsPerSecond) / 1000 }

// Receive takes the lender's response.
func (p *Pacer) Receive(nowUs int64, loan Loan) {
	p.requesting, p.own = false, nil
	loan.BusyUs = min(loan.BusyUs, maxBusyUs(p.intervalUs())) // the loan may be for a rate that has just been raised
	p.add(nowUs, loan)
}

func (p *Pacer) add(nowUs int64, loan Loan) {
	for _, afterUs := range loan.TurnsUs {
		p.turnsUs = append(p.turnsUs, nowUs+afterUs)
	}
	slices.Sort(p.turnsUs)
	p.loanUs, p.busyUs, p.others = nowUs, nowUs+loan.BusyUs, loan.Others
	p.otherGroups = loan.OtherGroups
	p.addBackgroundTurns(loan)
	p.unmet, p.requestAtUs = len(loan.TurnsUs) < p.lastRequest.Wants.total(), nowUs
	if p.unmet {
		p.requestAtUs += requestIntervalUs
	}
}

func (p *Pacer) addBackgroundTurns(loan Loan) {
	lent := loan.Background
	if lent == nil { // the lender runs version 0.11, so the node divides its own turns
		p.unmarked += len(loan.TurnsUs)
		lent = &BackgroundTurns{Turns: p.unmarked / backgroundEvery}
		p.unmarked %= backgroundEvery
	}
	if lent.Turns > 0 { // turns that have expired are not saved up
		p.background = BackgroundTurns{min(p.background.Turns+lent.Turns, len(p.turnsUs)), lent.Cutoff}
	}
}

// Fail reports that the lender has not responded. The node then uses its share until the lender responds again.
func (p *Pacer) Fail(nowUs int64, share Share) {
	p.requesting, p.share = false, share
	if p.own != nil {
		return
	}
	// All nodes lose the lender at the same moment. Each begins at another turn, so that their calls do not coincide.
	firstUs := max(p.busyUs, nowUs) + int64(share.First)*p.intervalUs()
	p.own = &Lender{intervalNs: intervalNs(share.of(p.callsPerSecond)), nextNs: firstUs * 1000}
	p.charged += p.lastRequest.Charged
}

// WakeAtUs returns when the caller should call HasTurn and NextRequest again even if no call has arrived or ended. It returns 0
// if there is no such time.
func (p *Pacer) WakeAtUs(nowUs int64, waiting WaitingCalls) (atUs int64) {
	switch due := p.HasTurn(nowUs); {
	case waiting.total() == 0 || len(p.turnsUs) == 0:
	case due: // no call could take the turn
		atUs = p.turnsUs[0] + graceUs
	default:
		atUs = p.turnsUs[0]
	}
	mayRequest := !p.requesting || p.own != nil
	if requestAtUs := max(p.requestAtUs, nowUs+1); mayRequest && p.hasNews(nowUs, waiting) && (atUs == 0 || requestAtUs < atUs) {
		atUs = requestAtUs
	}
	return atUs
}
