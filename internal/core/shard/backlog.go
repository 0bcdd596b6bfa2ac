package shard

// A backlog predicts how long new work would wait in one queue: the calls to a service, the waiters for a key, or
// the records for the log. It sees only when this shard's work enters and leaves, so it does not matter whether
// the queue forms in this node or inside the service, or how many other shards share it.
//
// The prediction is the queue's length divided by the rate at which it moves. The age of its oldest entry would
// come too late: at ten times the capacity, ten seconds of work have arrived by the time the oldest has waited one.
// A queue that was never seen to move is down rather than overloaded, and has the limits of participant.go.

const (
	// shortBacklog is the length below which a backlog accepts any work. That work measures the latency of an idle
	// queue, and finds out when a queue has recovered.
	shortBacklog = 3

	// A period of measurement lasts at least periodUs, and until periodSamples entries have been served.
	periodUs      = 150_000
	periodSamples = 3
	// keptPeriods is the number of periods from which the rate is computed.
	keptPeriods = 8
	// minQueueingUs is the shortest wait that is taken for queueing rather than jitter.
	minQueueingUs = 20_000

	// overloadLastsUs is how long a backlog counts as overloaded after a rejection.
	overloadLastsUs = 2_000_000
	// paceDoublesUs is the time in which the pace doubles while the queue stays short.
	paceDoublesUs = 2_000_000
)

// These are the percentages of its time that a transaction may be predicted to wait. The first is generous, so that
// a queue absorbs a spike or a restart. Once a queue has overflowed, the second keeps it short: a longer one would
// commit no more, and would take longer to drain.
const (
	growingWaitPercent    = 50
	overloadedWaitPercent = 10
	// longestWaitPercent applies to a queue that does not grow, and to small users. It is also the most for a slow service.
	longestWaitPercent = 80
	// Unless it is overloaded, a queue rejects nothing until work has actually waited for observedWaitPercent.
	observedWaitPercent = 2
	// The log needs more evidence. It moves in batches of very different sizes, so a few periods can understate its rate
	// severalfold. That mistake would last, because rejections and their retries take CPU time from the node.
	observedLogWaitPercent = 20
)

type backlog struct {
	isLog bool

	// length is the number of places that point here, and failing how many of them have had an error.
	length, failing int
	requests        recentRequests

	// baseUs is the average latency of the work that found the backlog short, or that of a later period if it is lower.
	baseUs int64
	// waitUs is the average wait in the latest period.
	waitUs int64
	// periods are the latest ones since work began to queue, oldest first. current is measured up to sinceUs.
	periods []period
	current period
	sinceUs int64

	// Until overloadedUntilUs, the backlog is overloaded for transactions that have about overloadedBudgetUs or less.
	overloadedUntilUs, overloadedBudgetUs int64
	// Accepted work may take a while to arrive here, as the later steps of a saga do. During an overload it is
	// therefore also paced, at twice the rate that was measured when the queue was last too long, at overflowedUs.
	// pacedUntilUs is when the work accepted so far is due at that pace.
	paceUs, overflowedUs, pacedUntilUs int64

	// useUs is the average time from the grant of a key to its holder's decision. It is 0 in other backlogs.
	useUs int64
}

// period summarizes the entries that were served within tookUs.
type period struct {
	served, tookUs      int64
	waitedUs, latencyUs int64 // sums
	entered             int64
	recovered           bool // one of them had had an error
}

// place is an entry of a backlog. The zero value is in none.
type place struct {
	in        *backlog
	enteredUs int64
	short     bool // it found the backlog short
	failing   bool
}

func (b *backlog) enter(nowUs int64) place {
	if b.length == 0 { // time without work says nothing about the rate
		b.sinceUs = nowUs
		if !b.overloaded(nowUs) {
			b.current = period{}
			b.periods = b.periods[:0]
			b.useUs = 0
		}
	}
	b.length++
	b.current.entered++
	if b.length <= shortBacklog { // the queue is running dry, so another entry may follow at once
		b.pacedUntilUs -= b.paceUs
	}
	return place{in: b, enteredUs: nowUs, short: b.length <= shortBacklog}
}

// leave removes an entry without measuring it. It is idempotent, and so is served.
func (p *place) leave() {
	if p.in != nil {
		p.in.length--
	}
	if p.failing {
		p.in.failing--
	}
	*p = place{}
}

// fail records that an entry's call got an error, and will be retried.
func (p *place) fail() {
	if p.in != nil && !p.failing {
		p.failing = true
		p.in.failing++
	}
}

// served removes an entry whose work is done. latencyUs is its time here, less any that was certainly queueing.
func (p *place) served(nowUs, latencyUs int64) {
	b := p.in
	if b == nil {
		return
	}
	if p.short {
		b.baseUs = movingAverage(b.baseUs, latencyUs)
	}
	b.current.served++
	b.current.recovered = b.current.recovered || p.failing
	b.current.latencyUs += latencyUs
	b.measure(nowUs, nowUs-p.enteredUs)
	p.leave()
}

func movingAverage(average, sample int64) int64 {
	if average == 0 {
		return sample
	}
	return average + (sample-average)/4
}

// measure adds a wait to the current period, and closes the period if it is complete.
func (b *backlog) measure(nowUs, waitedUs int64) {
	b.current.waitedUs += waitedUs
	b.current.tookUs += nowUs - b.sinceUs
	b.sinceUs = nowUs
	if b.current.served < periodSamples || b.current.tookUs < periodUs {
		return
	}
	b.waitUs = b.current.waitedUs / b.current.served
	b.baseUs = min(b.baseUs, b.current.latencyUs/b.current.served) // a cold service is slow at first
	// Without queueing, the rate is that of the arrivals. It shows only that the capacity is no lower.
	faster := b.current.tookUs < b.current.served*b.costUs()
	if b.queueing() || faster && b.overloaded(nowUs) {
		b.periods = append(b.periods[max(len(b.periods)+1-keptPeriods, 0):], b.current)
	} else if !b.overloaded(nowUs) {
		b.periods = b.periods[:0]
	}
	b.current = period{}
}

func (b *backlog) queueing() bool { return b.waitUs > b.baseUs*3/2+minQueueingUs }

func (b *backlog) overloaded(nowUs int64) bool { return nowUs < b.overloadedUntilUs }

// overloadedFor reports whether the overload concerns transactions with that much time. One impatient client must not
// shorten the queue for all others.
func (b *backlog) overloadedFor(nowUs, budgetUs int64) bool {
	return b.overloaded(nowUs) && budgetUs <= 3*b.overloadedBudgetUs
}

// costUs returns the time in which the queue moves by one entry, or 0 if that is not known. It leaves out the
// longest period, so that a single pause is not mistaken for a low capacity.
func (b *backlog) costUs() int64 {
	var sum, longest period
	for _, p := range b.periods {
		sum.served += p.served
		sum.tookUs += p.tookUs
		if p.tookUs > longest.tookUs {
			longest = p
		}
	}
	return (sum.tookUs - longest.tookUs) / max(sum.served-longest.served, 1)
}

// queued returns the number of entries that wait for their turn. Those that have had an error count only while such
// entries are being served, as at a service that sheds load. Otherwise they are broken, and in no one's way.
func (b *backlog) queued() int {
	for _, p := range b.periods {
		if p.recovered {
			return b.length
		}
	}
	return b.length - b.failing
}

// predictUs returns how long new work would wait, or 0 if there is no evidence of a wait that matters to a
// transaction with that much time.
func (b *backlog) predictUs(nowUs, budgetUs int64) int64 {
	percent := int64(observedWaitPercent)
	if b.isLog {
		percent = observedLogWaitPercent
	}
	observed := b.queueing() && b.waitUs > budgetUs*percent/100
	if b.queued() < shortBacklog || !observed && !b.overloadedFor(nowUs, budgetUs) {
		return 0
	}
	return int64(b.queued()) * b.costUs()
}

// growing reports whether clearly more work has entered than was served. Clients that wait for their responses keep
// a queue at one length. The oldest period does not count, because it may include their start.
func (b *backlog) growing() bool {
	entered, served := b.current.entered, b.current.served
	for _, p := range b.periods[min(1, len(b.periods)):] {
		entered += p.entered
		served += p.served
	}
	return entered > served*5/4+shortBacklog
}

// limitUs returns the longest predicted wait with which a transaction is accepted.
func (b *backlog) limitUs(nowUs, budgetUs int64, u user) int64 {
	longestUs := budgetUs * longestWaitPercent / 100
	if b.requests.isSmallUser(u) {
		return longestUs
	}
	percent := int64(longestWaitPercent)
	switch {
	case b.overloadedFor(nowUs, budgetUs):
		percent = overloadedWaitPercent
	case b.growing():
		percent = growingWaitPercent
	}
	return min(max(budgetUs*percent/100, b.baseUs*3/2), longestUs)
}

// judge returns the wait of a transaction with that much time, and the limit on it. If the wait is longer, the caller
// must reject the transaction, and the backlog becomes overloaded.
func (b *backlog) judge(nowUs, budgetUs int64, u user) (waitUs, limitUs int64) {
	waitUs = b.predictUs(nowUs, budgetUs)
	limitUs = b.limitUs(nowUs, budgetUs, u)
	if waitUs > limitUs {
		b.paceUs = min(b.costUs(), limitUs) / 2
		b.overflowedUs = nowUs
	}
	waitUs = max(waitUs, 2*(b.pacedUntilUs-nowUs))
	b.requests.add(u, waitUs <= limitUs)
	if waitUs > limitUs {
		if !b.overloaded(nowUs) {
			b.overloadedBudgetUs = 0
		}
		b.overloadedBudgetUs = max(b.overloadedBudgetUs, budgetUs)
		b.overloadedUntilUs = nowUs + overloadLastsUs
	}
	return waitUs, limitUs
}

// accepted records that work for this queue is on its way. The pace keeps doubling while the queue stays short, so a
// rate that was measured too low corrects itself.
func (b *backlog) accepted(nowUs, budgetUs int64) {
	if b.overloadedFor(nowUs, budgetUs) {
		doublings := (nowUs - b.overflowedUs) / paceDoublesUs
		b.pacedUntilUs = max(b.pacedUntilUs, nowUs) + b.paceUs>>doublings
	}
}

// recentRequests counts the requests that a backlog has judged. All counts are halved whenever recentAccepted have been
// accepted, or there are that many users.
type recentRequests struct {
	byUser   map[user]int
	accepted int
}

const recentAccepted = 512

func (r *recentRequests) add(u user, accepted bool) {
	if r.byUser == nil {
		r.byUser = map[user]int{}
	}
	r.byUser[u]++
	if accepted {
		r.accepted++
	}
	if max(r.accepted, len(r.byUser)) < recentAccepted {
		return
	}
	r.accepted /= 2
	for other, n := range r.byUser { // order does not matter: the entries are independent
		if n < 2 {
			delete(r.byUser, other)
		} else {
			r.byUser[other] = n / 2
		}
	}
}

// isSmallUser reports whether a user has requested at most two thirds of an equal share of what was accepted.
func (r *recentRequests) isSmallUser(u user) bool {
	return 3*(r.byUser[u]+1)*len(r.byUser) < 2*r.accepted
}
